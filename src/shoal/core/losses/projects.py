"""Keeps a stack and its project together.

Two projects with their files in a folder `deploy` get the same name, and one would run on the other's database. A clone
that is renamed from `shop` to `webshop` gets a new name, and would start without its data.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterator

from shoal.core.losses.commits import MAX_ANCESTORS, short_id
from shoal.core.losses.loss import loss_of
from shoal.model.base import replace
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect
from shoal.model.stacks.projects import ProjectIdentity

MAX_REMOTES = 20
_URL = re.compile(r"[A-Za-z][\w+.-]*://(?:[^/]*@)?(?P<host>\[[^\]]*\]|[^/:]*)(?::\d*)?(?P<path>.*)")
_LIKE_SCP = re.compile(r"(?:[^/]*@)?(?P<host>[^/:]+):(?P<path>.*)")


def remote_digest(address: str) -> str:
    """It is the same for `git@host:team/shop.git` and `https://token@host/team/shop`."""
    found = _URL.fullmatch(address) or _LIKE_SCP.fullmatch(address)
    host, path = (found["host"], found["path"]) if found else ("", address)
    place = f"{host}/{path.strip('/').removesuffix('.git').rstrip('/')}".lower()
    return hashlib.sha256(place.encode(errors="replace")).hexdigest()[:16]


def is_same_repository(one: ProjectIdentity, other: ProjectIdentity) -> bool:
    shared_commits = {one.first_commit, *one.commits}.intersection((other.first_commit, *other.commits)) - {""}
    return bool(shared_commits) or not set(one.remotes).isdisjoint(other.remotes)


def is_other_repository(one: ProjectIdentity, other: ProjectIdentity) -> bool:
    """A shallow clone without a remote may be of any repository."""
    can_be_told = bool(one.first_commit and other.first_commit) or bool(one.remotes and other.remotes)
    return can_be_told and not is_same_repository(one, other)


def project_of_release(live: LiveRelease) -> ProjectIdentity | None:
    """A stack that only Shoal 0.9 has deployed has no record, but its live release tells a part."""
    if not live.commit or not live.origin.repository:
        return None
    first_commit, _, folder = live.origin.repository.partition(":")
    commits = (short_id(live.commit), *(live.sources.ancestors if live.sources is not None else ()))
    return ProjectIdentity(first_commit=short_id(first_commit), commits=commits, folder=folder, files=live.origin.files)


def after_deployment(known: ProjectIdentity | None, sent: ProjectIdentity) -> ProjectIdentity:
    """A clone that knows less, as in CI, must not make the stack forget its project."""
    if known is not None and not sent.commits:
        return known
    if known is None or is_other_repository(known, sent):
        known = ProjectIdentity()
    return replace(
        sent,
        first_commit=sent.first_commit or known.first_commit,
        commits=tuple(dict.fromkeys((*sent.commits, *known.commits)))[:MAX_ANCESTORS],
        remotes=tuple(dict.fromkeys((*sent.remotes, *known.remotes)))[:MAX_REMOTES],
    )


def other_project_loss(stack: str, known: ProjectIdentity) -> Effect:
    what = f"the stack {stack} and its data to this project: it is from another git repository, or another folder of it"
    remedy = "give this project a `name:` of its own"
    return replace(loss_of(what, remedy), names=(stack, *known.commits[:1]))


def new_name_losses(stack: str, own: ProjectIdentity, live: LiveRelease, volumes: Collection[str]) -> Iterator[Effect]:
    """For a stack whose name nobody has chosen. `volumes`: those that it mounts."""
    if any(known.default_name == stack and _is_same_place(known, own) for known in live.other_projects.values()):
        # the others have been named by their commands, as staging is
        return
    for name, known in sorted(live.other_projects.items()):
        takes_data_along = any(
            volume.startswith(f"{name}_") and not volume.startswith(f"{stack}_") for volume in volumes
        )
        if _is_same_place(known, own) and not takes_data_along:
            what = f"the data of this project, which the stack {name} has: the new stack {stack} would start empty"
            remedy = f"write `name: {name}` in the Compose file; for a second stack, use `shoal deploy {stack}`"
            yield replace(loss_of(what, remedy), names=(stack, name))


def _is_same_place(known: ProjectIdentity, own: ProjectIdentity) -> bool:
    return is_same_repository(known, own) and (known.folder, known.files) == (own.folder, own.files)
