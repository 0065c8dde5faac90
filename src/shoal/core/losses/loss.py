"""One entry in the list of what production would lose."""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum
from typing import NamedTuple

from shoal.model.deployments import LiveRelease
from shoal.model.status.finding import listed

ACCEPT_FLAG = "--accept-losses"
MAX_NAMES = 5


class Response(IntEnum):
    """What `shoal deploy` does about a loss; the gravest comes first."""

    REFUSE = 1
    WARN = 2
    # whoever deploys has removed what only they had sent
    MENTION = 3


class Loss(NamedTuple):
    """`what` continues the words "production would lose"."""

    response: Response
    what: str
    remedy: str = ""

    @property
    def text(self) -> str:
        return f"{self.what}; {self.remedy}" if self.remedy else self.what


def deployer_of(live: LiveRelease) -> str:
    return live.author or "the last deployment"


def listed_names(names: Iterable[str]) -> str:
    return listed(sorted(set(names)), MAX_NAMES)


def listed_paths(paths: Iterable[str]) -> str:
    """Write paths of the project as a Compose file has them."""
    return listed_names(path if path.startswith("../") else f"./{path}" for path in paths)
