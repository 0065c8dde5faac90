"""What nodes say about their images, and what the leader records of them (docs/adr/0020)."""

from __future__ import annotations

from shoal.model.base import Struct


class BuildInputs(Struct):
    """What an image was built from.

    `digest`: of the files, the Dockerfile and the options. `bases`: `NAME@DIGEST`, or only a name whose digest was
    unknown. `published_digest`: what a registry had under the image's own name at that time.
    """

    digest: str
    bases: tuple[str, ...] = ()
    published_digest: str = ""


class SharedImage(Struct):
    """An image that a node has and no registry: built, loaded, imported or committed, or received from another node.

    `repository` includes the registry. `tag` is empty if the node has the image by digest only. `digest` is that of the
    manifest. `former_digest`: it had this in a registry, and has lost it on its way here. `is_of_deployment`: a stack's
    build has given it the tag, so it reaches tasks only through a deployment. `tagged_at_ns` tells one tagging from
    another, and follows the node's own clock.
    """

    repository: str
    digest: str
    tag: str = ""
    architecture: str = ""
    os: str = ""
    variant: str = ""
    tagged_at_ns: int = 0
    former_digest: str = ""
    is_of_deployment: bool = False
    inputs: BuildInputs | None = None


class EndedTag(Struct):
    """A user has removed a tag from the image `digest` or, without a digest, has pulled or pushed that tag."""

    name: str
    at_ns: int
    digest: str = ""


class Tag(Struct):
    """What a tag means in the swarm. Its record has the canonical name as its key.

    `images`: one for each platform. `seen`: by node, the `tagged_at_ns` of its last tagging that is accounted for.
    `is_in_registry`: it was last pulled or pushed. `earlier_builds`: those with known inputs, newest first.
    """

    images: tuple[SharedImage, ...] = ()
    seen: dict[str, int] = {}
    is_in_registry: bool = False
    earlier_builds: tuple[SharedImage, ...] = ()


class FailedCopy(Struct):
    """Why a node couldn't take a copy, `count` times in a row."""

    reason: str
    retry_at_ns: int
    count: int = 1


class MissingCopy(Struct):
    """A needed image that too few nodes have. Its record has `REPOSITORY@DIGEST` as its key.

    `services` run it, and `earlier_services` get it in a rollback of their stack. `asked`: the nodes that are fetching
    it. `login_digest`: of the login with which the `failures` have happened. `is_overdue`: people should know.
    """

    since_ns: int
    is_pulled: bool = False
    services: tuple[str, ...] = ()
    earlier_services: tuple[str, ...] = ()
    asked: tuple[str, ...] = ()
    failures: dict[str, FailedCopy] = {}
    login_digest: str = ""
    is_overdue: bool = False
