"""The files of a project on their way to a mount (ADR 16). Paths are relative to the mount, whose own path is empty."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

import msgspec

from shoal.errors import InvalidArgument
from shoal.model.base import Spec, Struct

# of a container, followed by the mount's target; the value is `SentFiles` as JSON
LABEL_PREFIX = "io.shoal.files:"
# the platform of images that only carry files, as that of BuildKit's attestations
ANY_ARCHITECTURE = "unknown"
# where the files are in such an image
IMAGE_PATH = "files"
# whose version of a file stays if both sides have changed it
PROJECT, NODE = "project", "node"
_Id = Annotated[int, msgspec.Meta(ge=0, lt=2**32 - 1)]
_Reference = Annotated[
    str, msgspec.Meta(pattern=r"\A([a-z0-9]+([./_-][a-z0-9]+)*@sha256:[0-9a-f]{64})?\Z", max_length=250)
]


class Settlement(Spec):
    """A person has let the project win some conflicts once. `lasting_winners`: the choices that count after that."""

    id: str
    lasting_winners: dict[str, str] = {}


class SentFiles(Spec):
    """A file or folder that is `name` in the project. `content` identifies it, and `image` carries it.

    `is_mounted`: the task mounts that image read-only. Otherwise, its node writes the files to the source of a bind
    mount. `owner`: the user and group in the checkout. `winners`: PROJECT or NODE, by path.

    `owners` and `modes`: by path, only those that somebody has set on purpose. An owner also counts for what is below
    its path, and goes before the task's user; None is the same as none. The image has the modes too, and
    they are here for a checkout that lacks them.
    """

    name: str
    content: str
    image: _Reference = ""
    is_mounted: bool = False
    owner: tuple[_Id, _Id] = (0, 0)
    winners: dict[str, str] = {}
    owners: dict[str, tuple[_Id, _Id]] | None = None
    modes: dict[str, Annotated[int, msgspec.Meta(ge=0, le=0o777)]] = {}
    settlement: Settlement | None = None


def sent_files(labels: Mapping[str, str]) -> dict[str, SentFiles]:
    """Return what the labels of a container say, by target. Raises InvalidArgument."""
    found = {}
    for key, value in labels.items():
        if key.startswith(LABEL_PREFIX):
            try:
                found[key.removeprefix(LABEL_PREFIX)] = msgspec.json.decode(value, type=SentFiles)
            except msgspec.DecodeError as error:
                raise InvalidArgument(f"container label {key}: {error}: remove it, and deploy again") from None
    return found


class FolderVersion(Struct):
    """The files that a folder has from `since_ns` on. A node never replaces them by those of an earlier time."""

    files: SentFiles
    since_ns: int


class Filling(Struct):
    """What a container's start writes to a mount. `image_id` is empty if the node couldn't get the files."""

    target: str
    files: SentFiles
    image_id: str
    # see `FolderVersion.since_ns`
    created_at_ns: int


class MountQuestion(Spec):
    """Asks a node about the source of a mount. `files`: the project's signatures of all paths in these `buckets`."""

    source: str
    name: str
    buckets: tuple[int, ...] = ()
    files: dict[str, str] = {}
    winners: dict[str, str] = {}


class MountAnswer(Spec):
    """`identity`: the same for a checkout that is this very folder. `buckets`: digests of what Shoal has put there.

    Of the files in the question, `different` aren't there as they are, and `conflicts` may not be written.
    `is_emptied`: nothing is left of what Shoal has put there.
    """

    source: str
    identity: str
    node: str = ""
    buckets: tuple[str, ...] = ()
    different: tuple[str, ...] = ()
    conflicts: tuple[str, ...] = ()
    is_emptied: bool = False


class MountQuestions(Spec):
    """Body of `POST /shoal/stacks/{name}/mounts`."""

    mounts: tuple[MountQuestion, ...] = ()
