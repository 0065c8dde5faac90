"""Gives the relative folders of a stack their paths, so that these don't depend on who deploys it, or from where.

If Ann's deployment has made `./data` the folder `/home/ann/shop/data`, Bob's must not give the database an empty
`/home/bob/shop/data`. So the first path is stored under the folder's *name* in the project, and later deployments use
it.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping, Sequence

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.sharing import mounts_of
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.language.host_paths import is_within, mount_point
from shoal.model.actions import Action
from shoal.model.base import Spec, replace
from shoal.model.deployments import STACK_FOLDERS, RelativeFolder, StackFolders
from shoal.model.specs import ServiceSpec

MAX_FOLDERS_KEPT = 500


class FolderPath(Spec):
    """`is_separated`: it is new, and another stack has the path that it would have got.

    `is_stored`: the stack's record has it, or a folder around it. `inner_folders`: the record's names inside it.
    `is_filled`: deployments send the project's files to it.
    """

    path: str
    is_separated: bool = False
    is_filled: bool = False
    is_stored: bool = False
    inner_folders: tuple[str, ...] = ()


def folder_paths(view: SwarmView, stack: str, folders: Sequence[RelativeFolder]) -> dict[str, FolderPath]:
    """Return the path of each folder by its name."""
    catalog = Catalog(view)
    stored = STACK_FOLDERS.get(view, stack) or StackFolders()
    known = dict(stored.paths)
    paths = {}
    outer_first = sorted(folders, key=lambda folder: len(folder.path))
    for name in dict.fromkeys(folder.name for folder in outer_first):
        mounts = [folder for folder in folders if folder.name == name]
        chosen = _choose_path(view, catalog, stack, mounts, known, stored.filled)
        inner = tuple(other for other in stored.paths if other != name and _within({name: mounts[0].path}, other))
        paths[name] = replace(chosen, is_stored=bool(_within(stored.paths, name)), inner_folders=inner)
        known[name] = chosen.path
    return paths


def _choose_path(
    view: SwarmView,
    catalog: Catalog,
    stack: str,
    mounts: list[RelativeFolder],
    known: Mapping[str, str],
    filled: Sequence[str],
) -> FolderPath:
    """For the mounts of one folder, take its `known` path, or else one that they had, or else this checkout's."""
    name, in_checkout = mounts[0].name, mounts[0].path
    earlier: list[str] = []
    for mount in mounts:
        earlier += _earlier_paths(view, catalog, mount)
    path = _within(known, name)
    if not path:
        path = next((used for used in earlier if used not in known.values()), "")
    is_new = not path and in_checkout not in earlier
    if is_new and any(_is_taken(view, catalog, stack, mount) for mount in mounts):
        return FolderPath(path=f"{in_checkout}-{stack}", is_separated=True)
    is_filled = any(is_within(path, outer) for outer in filled)
    return FolderPath(path=path or in_checkout, is_filled=is_filled)


def _within(known: Mapping[str, str], name: str) -> str:
    """Return the path of a folder that is known or inside a known one, or nothing."""
    for outer in sorted(known, key=len, reverse=True):
        if f"{name}/".startswith(f"{outer}/") or outer == ".":
            rest = name if outer == "." else name[len(outer) + 1 :]
            if {"..", "~"}.isdisjoint(rest.split("/")):
                return posixpath.normpath(posixpath.join(known[outer], rest))
    return ""


def _earlier_paths(view: SwarmView, catalog: Catalog, folder: RelativeFolder) -> Iterator[str]:
    """Yield the paths that a deployment without a record may have given a folder, the latest first."""
    ending = "".join(f"/{part}" for part in folder.name.split("/") if part not in (".", "..", "~"))
    service = view.service_named(folder.service)
    if service is not None:
        mounts = list(mounts_of(service.spec, "bind"))
        paths = [mount.source for mount in mounts if mount_point(mount.target) == mount_point(folder.target)]
        paths += [mount.source for mount in mounts if mount.source == folder.path]
    else:
        paths = [user.source for user in reversed(catalog.firm_bindings_of_service(folder.service)) if ending]
    return (path for path in paths if path.endswith(ending))


def _is_taken(view: SwarmView, catalog: Catalog, stack: str, folder: RelativeFolder) -> bool:
    """Whether the same service of another stack keeps its data there. The project and what is outside it are shared."""
    if folder.is_shared or folder.name.split("/")[0] in (".", "..", "~"):
        return False
    names = {user.service_name for user in catalog.firm_bindings(folder.path)}
    for service in view.services():
        spec = service.spec
        if any(mount.source == folder.path and not mount.read_only for mount in mounts_of(spec, "bind")):
            names.add(spec.name)
    return any(name != folder.service and name.endswith(folder.service.removeprefix(stack)) for name in names)


def plan_folder_record(
    view: SwarmView,
    stack: str,
    paths: Mapping[str, str],
    filled: Sequence[str] = (),
    one_offs: Sequence[ServiceSpec] = (),
) -> list[Action]:
    """Store the paths that a deployment has used, or that these new `one_offs` of the stack use.

    Only those count to which the stack writes. Otherwise, a client with a limited access token could make the next
    deployment mount any path.
    """
    specs = [*one_offs, *(service.spec for service in view.services() if stack_label(service.spec) == stack)]
    written = {mount.source for spec in specs for mount in mounts_of(spec, "bind") if not mount.read_only}
    before = STACK_FOLDERS.get(view, stack) or StackFolders()
    new = [(name, path) for name, path in paths.items() if name not in before.paths and path in written]
    kept = dict([*before.paths.items(), *new][:MAX_FOLDERS_KEPT])
    after = StackFolders(paths=kept, filled=tuple(sorted({*before.filled, *filled}.intersection(kept.values()))))
    if after == before:
        return []
    return [STACK_FOLDERS.put(view, stack, after)]
