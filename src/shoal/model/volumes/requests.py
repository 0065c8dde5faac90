"""The bodies of API requests about the volumes of the swarm."""

from __future__ import annotations

from shoal.model.base import Spec


class MoveRequest(Spec):
    """`source` is needed only if several nodes have a volume of the name."""

    node: str = ""
    source: str = ""


class RestoreVolumeRequest(Spec):
    """Empty fields mean the volume's node, its newest snapshot, its service's repository, and its own name."""

    node: str = ""
    snapshot: str = ""
    repository: str = ""
    to: str = ""


class RestorePathRequest(Spec):
    """`path` is relative to the volume. The other fields mean the same as for a whole volume."""

    path: str = ""
    node: str = ""
    snapshot: str = ""
    repository: str = ""


class RestoredPath(Spec):
    """`count`: the files and folders that were missing or different. `kept_in`: where the replaced ones are."""

    path: str
    node: str
    snapshot: str
    count: int
    kept_in: str


class AcceptRequest(Spec):
    """`node` is needed only if several copies could be meant."""

    node: str = ""


class ImportRequest(Spec):
    """The volumes and folders in the order in which their archives will be sent. `node` defaults to theirs."""

    volumes: tuple[str, ...] = ()
    node: str = ""
