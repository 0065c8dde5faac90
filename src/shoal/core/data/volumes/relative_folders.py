"""Gives the relative folders of a stack their paths, so that these don't depend on who deploys it, or from where."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping, Sequence

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.sharing import mounts_of, stack_label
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
    """

    path: str
    is_separated: bool = False
    is_filled: bool = False
    is_stored: bool = False
    inner_folders: tuple[str, ...] = ()


def folder_paths(view: SwarmView, stack: str, folders: Sequence[RelativeFolder]) -> dict[str, FolderPath]:
    """Return the path of each folder by its name."""
    catalog, stored = Catalog(view), STACK_FOLDERS.get(view, stack)
    recorded = stored.paths if stored is not None else {}
    known = dict(recorded)
    paths = {}
    # outer folders first
    for name in dict.fromkeys(each.name for each in sorted(folders, key=lambda each: len(each.path))):
        mounts = [each for each in folders if each.name == name]
        earlier = [path for each in mounts for path in _earlier_paths(view, catalog, each)]
        path, own = _within(known, name), mounts[0].path
        path = path or next((each for each in earlier if each not in known.values()), "")
        if not path and own not in earlier and any(_is_taken(view, catalog, stack, each) for each in mounts):
            paths[name] = FolderPath(path=f"{own}-{stack}", is_separated=True)
        else:
            paths[name] = FolderPath(
                path=path or own, is_filled=stored is not None and any(is_within(path, each) for each in stored.filled)
            )
        inner = tuple(each for each in recorded if each != name and _within({name: own}, each))
        paths[name] = replace(paths[name], is_stored=bool(_within(recorded, name)), inner_folders=inner)
        known[name] = paths[name].path
    return paths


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
    if (service := view.service_named(folder.service)) is not None:
        mounts = list(mounts_of(service.spec, "bind"))
        paths = [each.source for each in mounts if mount_point(each.target) == mount_point(folder.target)]
        paths += [each.source for each in mounts if each.source == folder.path]
    else:
        paths = [user.source for user in reversed(catalog.firm_bindings_of_service(folder.service)) if ending]
    return (path for path in paths if path.endswith(ending))


def _is_taken(view: SwarmView, catalog: Catalog, stack: str, folder: RelativeFolder) -> bool:
    """Whether the same service of another stack keeps its data there. The project and what is outside it are shared."""
    if folder.is_shared or folder.name.split("/")[0] in (".", "..", "~"):
        return False
    names = {user.service_name for user in catalog.firm_bindings(folder.path)}
    for spec in (each.spec for each in view.services()):
        if any(each.source == folder.path and not each.read_only for each in mounts_of(spec, "bind")):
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

    Only those count to which the stack writes. A token could otherwise make the next deployment mount any path.
    """
    specs = [*one_offs, *(each.spec for each in view.services() if stack_label(each.spec) == stack)]
    written = {mount.source for spec in specs for mount in mounts_of(spec, "bind") if not mount.read_only}
    before = STACK_FOLDERS.get(view, stack) or StackFolders()
    new = [(name, path) for name, path in paths.items() if name not in before.paths and path in written]
    kept = dict([*before.paths.items(), *new][:MAX_FOLDERS_KEPT])
    after = StackFolders(paths=kept, filled=tuple(sorted({*before.filled, *filled}.intersection(kept.values()))))
    return [STACK_FOLDERS.put(view, stack, after)] if after != before else []
