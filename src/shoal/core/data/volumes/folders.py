"""Decides, before a deployment, which folders of bind mounts are created, and on which node their services stay.

For example, `app` and `worker` both mount `/srv/uploads`. If only node B has that folder, both stay on B. If no node
has it, one is chosen for both. A global service has no home, so each of its nodes creates a folder of its own.

A folder is only created if no node has it. The services that use it then get the label `shoal.home`, which keeps them
on that node, so that no other node ever creates an empty one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.first_decision import labelled_home
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.one_copy import can_keep_one_copy, disk_volumes
from shoal.core.data.volumes.sharing import (
    bound_paths,
    created_paths,
    entrusted_paths,
    is_spread,
    local_volumes,
    memory_volumes,
    mounts_of,
    needs_chosen_home,
    sharing_groups,
)
from shoal.core.data.volumes.unshared_folders import unshared_folders
from shoal.core.paths.reports import link_end_ids
from shoal.core.placement.filters import first_failure, takes_tasks
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.requests import request_of
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import has_one_slot, has_slots, is_volume_name, keeps_data, runs_once, sources_of
from shoal.core.services.label_proxies import is_site
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import DEPENDS_ON, HOME, STATEFUL
from shoal.core.tasks.as_in_compose import still_anonymous
from shoal.core.view import SwarmView
from shoal.language.host_paths import is_host_interface, is_within
from shoal.model.backups import BACKUPS, slot_key
from shoal.model.base import Spec, Struct
from shoal.model.objects import Service, Task, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, caution, hint, obstacle
from shoal.model.volumes.standby import NODE_POOLS


class ServiceFolders(Spec):
    """What a service gets: labels, and the sources of bind mounts that its nodes create if they are missing.

    `new`: those that don't exist yet. `node`: the name of the node that creates them; empty: each node with a task.
    """

    name: str
    labels: dict[str, str] = {}
    created: tuple[str, ...] = ()
    new: tuple[str, ...] = ()
    node: str = ""


class PathSurvey(Struct):
    """`found`: the paths that exist, for each node that has answered. `creatable`: those that may be created.

    `near_node_id`: the node that the user works on, where relative paths are expected to lead.
    `on_own_disk`: the paths that some node has on a filesystem which no other can have. `empty`: by node, those
    of them that have nothing in them.
    """

    found: Mapping[str, frozenset[str]]
    creatable: Collection[str] = ()
    near_node_id: str = ""
    on_own_disk: Collection[str] = ()
    empty: Mapping[str, Collection[str]] = {}


class Folders:
    """Plans the folders of a stack's services.

    Attributes:
        services: the result for each service, by name.
        obstacles: what prevents the deployment.
        advice: what doesn't.
    """

    def __init__(
        self, view: SwarmView, specs: Sequence[ServiceSpec], survey: PathSurvey, infos: Mapping[str, NodeInfo]
    ) -> None:
        self._view = view
        self._specs = specs
        # a node that is missing here hasn't answered, so any path may be on it
        self._found = survey.found
        self._empty = survey.empty
        self._near_node_id = survey.near_node_id
        self._infos = infos
        self._homes = Homes(view)
        self._creatable = frozenset(survey.creatable)
        self._unshared = unshared_folders(view, specs, survey.on_own_disk)
        self.services: dict[str, ServiceFolders] = {}
        self.obstacles: list[Effect] = []
        self.advice: list[Effect] = []
        companions = Companions(view, self._homes)
        self._data_node_ids = companions.data_nodes(stack_label(specs[0])) if specs else []
        self._proxy_node_ids = companions.proxy_nodes() if any(map(is_site, specs)) else []
        self._link_end_ids = link_end_ids(view)
        self._plan_services(specs)

    def _plan_services(self, specs: Sequence[ServiceSpec]) -> None:
        made = self._own_paths(specs)
        together = [spec for spec in specs if not is_spread(spec)]

        def is_local(path: str) -> bool:
            return path in made or not self._is_everywhere(path)

        for group in sharing_groups(together, is_local, self._tying_volumes):
            self._plan_group(group)
        for spec in specs:
            if spec.name not in self.services:
                self._plan_spread(spec)
            if can_keep_one_copy(self._homes.catalog, spec):
                self._warn_of_one_node(spec)
            else:
                self._warn_of_split_volumes(spec)

    def _tying_volumes(self, spec: ServiceSpec) -> list[str]:
        """Return the volumes for which a service gets the home of their other users."""
        if has_one_slot(spec):
            return list(local_volumes(spec))
        if not can_keep_one_copy(self._homes.catalog, spec):
            return []
        # replicas that read just follow the writer, unless data of their own holds them
        can_follow = not keeps_data(spec)
        return [name for name, is_written in disk_volumes(self._view, spec).items() if is_written or not can_follow]

    def _plan_group(self, group: Sequence[ServiceSpec]) -> None:
        """Give services that share data one home. If constraints or existing data keep them apart, plan each alone."""
        allowed = self._allowed(group)
        with_data = self._nodes_with_data(group, allowed)
        if len(group) > 1 and (not allowed or len(with_data) > 1):
            others = ", ".join(spec.name for spec in group[1:])
            self._warn(group[0], f"it can't run on the same node as {others}, so they won't see the same data")
            for spec in group:
                self._plan_group([spec])
        elif allowed:
            home_id = self._home_of(group, allowed, with_data)
            self._data_node_ids.append(home_id)
            for spec in group:
                self._plan_at_home(spec, home_id, allowed)

    def _home_of(self, group: Sequence[ServiceSpec], allowed: list[str], with_data: list[str]) -> str:
        """Return the node to which services must be tied; empty if they need none, or none will do."""
        paths = [path for spec in group for path in bound_paths(spec) if not is_host_interface(path)]
        existing = {path for path in paths if self._holders(path)}
        suitable = [node_id for node_id in allowed if node_id in self._found and existing <= self._found[node_id]]
        if not self._needs_home(group, paths, allowed, suitable, with_data):
            return ""
        if with_data:
            return with_data[0]
        if len(allowed) == 1 and allowed[0] not in self._found:
            return allowed[0]
        return min(suitable, key=lambda node_id: self._rank(group, node_id), default="")

    def _needs_home(
        self,
        group: Sequence[ServiceSpec],
        paths: list[str],
        allowed: list[str],
        suitable: list[str],
        with_data: list[str],
    ) -> bool:
        """`suitable`: those of the `allowed` nodes that have every one of the `paths` which exists anywhere."""
        is_deployed = any(self._view.service_named(spec.name) for spec in group)
        is_tied = any(HOME.is_set(self._deployed_spec(spec).labels) for spec in group)
        # a stack that was removed gets the home again that its folders had
        if not is_deployed and any(binding.home_label for binding in self._homes.catalog.firm_bindings(*paths)):
            return True
        # any other node would create an empty folder too, or has an outdated one
        made = self._own_paths(group)
        if any(path in made or not self._holders(path) for path in paths):
            return True
        if needs_chosen_home(group) and len(allowed) > 1 and (is_tied or not is_deployed):
            return True
        # only one node has the folders, so a task on any other would fail
        answering = self._found.keys() & allowed
        if len(suitable) == 1 and len(answering) > 1:
            return True
        # a home isn't given up because its node doesn't answer
        return is_tied and any(node_id not in self._found for node_id in with_data)

    def _rank(self, group: Sequence[ServiceSpec], node_id: str) -> tuple[bool | int | str, ...]:
        """Return a sort key for nodes that may become a home; the smallest is the best."""
        info = self._infos[node_id]
        has_data = has_anonymous_volumes = False
        absent_path_count = empty_path_count = unfit_service_count = 0
        for spec in group:
            has_data |= node_id in dict(self._data_of(spec))
            has_anonymous_volumes |= self._has_anonymous_volumes(spec, node_id)
            absent_path_count += len(set(bound_paths(spec)) - self._found[node_id])
            empty_path_count += len(self._unshared.intersection(bound_paths(spec), self._empty.get(node_id, ())))
            if first_failure(request_of(spec, None, "", 0), info) is not None:
                unfit_service_count += 1
        return (
            not takes_tasks(info.node),
            not has_data,
            absent_path_count,
            empty_path_count,
            unfit_service_count,
            not has_anonymous_volumes,
            # the rest are mere preferences
            node_id not in self._proxy_node_ids,
            node_id in self._link_end_ids,
            node_id not in self._data_node_ids,
            any(map(bound_paths, group)) and node_id != self._near_node_id,
            info.tasks_total,
            node_id,
        )

    def _has_anonymous_volumes(self, spec: ServiceSpec, node_id: str) -> bool:
        present = self._view.service_named(spec.name)
        if present is None:
            return False
        tasks = self._view.tasks_of_service(present.id)
        return any(
            task.is_wanted and task.node_id == node_id and still_anonymous(self._view, task, spec) for task in tasks
        )

    def _nodes_with_data(self, group: Sequence[ServiceSpec], allowed: list[str]) -> list[str]:
        """Return the nodes that have data of these services, or may have. One that runs once follows the others."""
        servers = [spec for spec in group if not runs_once(spec)]
        return self._likeliest_nodes(servers, allowed) or self._likeliest_nodes(group, allowed)

    def _likeliest_nodes(self, specs: Sequence[ServiceSpec], allowed: list[str]) -> list[str]:
        """Return at most one node for each service: the allowed one that most certainly has its data."""
        found = []
        for spec in specs:
            for node_id, source in self._data_of(spec):
                if node_id in allowed and self._may_have(node_id, source):
                    found.append(node_id)
                    break
        return list(dict.fromkeys(found))

    def _data_of(self, spec: ServiceSpec) -> list[tuple[str, str]]:
        """Return the nodes on which a service has kept data, each with a source, the most certain first."""
        present = self._view.service_named(spec.name)
        service = Service(id=present.id if present is not None else spec.name, spec=spec)
        # the slots of a job are counted from 0
        task = Task(id="", service_id=service.id, spec_version=0, slot=int(spec.mode.replicated_job is None))
        found = []
        for mounted in sources_of(spec, service.id, task.slot):
            home = self._homes.of_data(task, service, spec, (mounted,))
            if home is not None:
                found.append((home.node_ids[0], home.source))
        # volumes first: a folder may be on storage that several nodes share
        found.sort(key=lambda pair: not is_volume_name(pair[1]))
        if present is not None and (node := labelled_home(present.spec, self._view)) is not None:
            found += [(node.id, source) for source in (*bound_paths(present.spec), *local_volumes(present.spec))]
        # a folder that no node reports may be on one that is away, for a service of another stack
        unseen = {path for path in bound_paths(spec) if not self._holders(path)}
        silent_ids = [node.id for node in self._view.nodes() if node.id not in self._found]
        for node_id in silent_ids:
            for path in sorted(unseen):
                if self._homes.catalog.firm_bindings_on(path, node_id):
                    found.append((node_id, path))
        return [(node_id, source) for node_id, source in found if not is_host_interface(source)]

    def _may_have(self, node_id: str, source: str) -> bool:
        return is_volume_name(source) or node_id not in self._found or source in self._found[node_id]

    def _plan_at_home(self, spec: ServiceSpec, home_id: str, allowed: list[str]) -> None:
        """Tie a service to its home, which creates its new folders. Without a home, its folders must exist."""
        paths = bound_paths(spec)
        if not home_id:
            # these hold no data, so any node may create them
            harmless = [path for path in created_paths(spec) if is_host_interface(path)]
            self.services[spec.name] = ServiceFolders(name=spec.name, created=tuple(harmless))
            self._check_paths(spec, [path for path in paths if path not in harmless], allowed, "")
            return
        at_home = self._found.get(home_id)
        earlier = labelled_home(self._deployed_spec(spec), self._view)
        kept: set[str] = set()
        # a service that moves with its folders must not create them at its earlier home
        if earlier is None or earlier.id == home_id:
            kept.update(self._created_so_far(spec))
        pool = NODE_POOLS.get(self._view, home_id)
        if pool is not None and self._view.service_named(spec.name) is None:
            # a stack that was removed has left its folders in the pool, and they are still Shoal's own
            kept.update(self._creatable.intersection(pool.stacks))
        if at_home is not None:
            kept &= at_home
        new = self._new(spec, paths, is_node_away=at_home is None)
        created = [path for path in paths if path in new or path in kept]
        self.services[spec.name] = ServiceFolders(
            name=spec.name,
            labels={} if HOME.is_set(spec.labels) else {HOME.label: home_id},
            created=tuple(created),
            new=tuple(new) if at_home is not None else (),
            node=self._names([home_id]),
        )
        self._check_paths(spec, [path for path in paths if path not in created], [home_id], home_id)
        if at_home is not None:
            self._check_other_copies(spec, new)

    def _plan_spread(self, spec: ServiceSpec) -> None:
        """Plan for a service without a home. Each of its nodes creates folders of its own."""
        sources = list(dict.fromkeys(mount.source for mount in mounts_of(spec, "bind")))
        kept = {*self._created_so_far(spec), *created_paths(spec)}
        new = self._new(spec, sources, is_node_away=len(self._found) < len(self._infos))
        created = [path for path in sources if path in new or path in kept]
        # a slot that went to another node would get an empty folder there, so it must wait for its own
        is_bound = created and has_slots(spec) and not STATEFUL.is_set(spec.labels)
        self.services[spec.name] = ServiceFolders(
            name=spec.name,
            labels={STATEFUL.label: "true"} if is_bound else {},
            created=tuple(created),
            new=tuple(path for path in new if "{{" not in path or path not in self._mounted_so_far(spec)),
        )
        allowed = self._allowed([spec])
        needed = [path for path in bound_paths(spec) if path not in created]
        self._check_paths(spec, needed, allowed, "")
        self._check_other_copies(spec, new)
        for path in needed:
            absent = [node_id for node_id in allowed if node_id in self._found and path not in self._found[node_id]]
            if is_spread(spec) and 0 < len(absent) < len(allowed):
                self._warn(spec, f"{path} doesn't exist on {self._names(absent)}, so no task can run there", path)

    def _check_paths(self, spec: ServiceSpec, paths: Sequence[str], node_ids: list[str], home_id: str) -> None:
        """Report the paths that none of these nodes has, or that none has together."""
        if not node_ids or not self._found.keys() >= set(node_ids):
            return  # a node that hasn't answered may have them all
        missing = [path for path in paths if set(node_ids).isdisjoint(self._holders(path))]
        for path in missing:
            if not self._holders(path) and self._may_be_written_first(spec, path):
                self._warn(spec, f"{path} doesn't exist yet; the service starts once another has written it", path)
            # a folder that is only missing because its service has no home is no obstacle of its own
            elif self._holders(path) or path not in self._creatable:
                self.obstacles.append(_obstacle(spec, self._missing_path_text(path, home_id), path))
        elsewhere = [path for path in paths if path not in missing and not self._is_everywhere(path)]
        if not any(self._found[node_id].issuperset(elsewhere) for node_id in node_ids):
            places = "; ".join(f"{path} is on {self._names(self._holders(path))}" for path in elsewhere)
            self.obstacles.append(
                _obstacle(spec, f"no node has all of its mounts: {places}; copy them to one node", elsewhere[0])
            )

    def _missing_path_text(self, path: str, home_id: str) -> str:
        """Return why a service can't have a path, and what to do."""
        holders = self._holders(path)
        if holders:
            where = "a node where the service may run"
            if home_id:
                where = f"node {self._names([home_id])}, which has the service's data"
            return f"{path} exists on {self._names(holders)}, but not on {where}: copy it there"
        if is_host_interface(path):
            return f"{path} doesn't exist on any node: provide it where the service should run, or remove the mount"
        return (
            f"{path} doesn't exist on any node: create it where the service should run; for an empty folder, "
            "set bind.create_host_path to true"
        )

    def _may_be_written_first(self, spec: ServiceSpec, path: str) -> bool:
        """Whether a service that this one waits for writes to a folder above the path."""
        awaited = {dependency.service for dependency in DEPENDS_ON.of(spec.labels)}
        for other in self._specs:
            for mount in mounts_of(other, "bind"):
                is_above = mount.source != path and is_within(path, mount.source)
                if other.name in awaited and is_above and not mount.read_only:
                    return True
        return False

    def _check_other_copies(self, spec: ServiceSpec, new: Iterable[str]) -> None:
        """Report the `new` folders that would be created empty although their data may exist, or has existed."""
        silent = [node_id for node_id in self._allowed([spec]) if node_id not in self._found]
        for path in new:
            used_on = {node_id for node_id, source in self._data_of(spec) if source == path and node_id in self._infos}
            out_of_reach = used_on.difference(self._found, silent)
            if out_of_reach:
                text = (
                    f"{path} is on {self._names(out_of_reach)}, "
                    "which doesn't answer and where the service may not run: copy it to another node, "
                    "or remove that one from the swarm"
                )
                self.obstacles.append(_obstacle(spec, text, path))
            elif silent:
                self._warn(
                    spec, f"{path} is created empty; {self._names(silent)} can't be asked for an existing one", path
                )
            elif path in self._mounted_so_far(spec) and "{{" not in path and self._has_run(spec):
                is_awaited = BACKUPS.get(self._view, slot_key(spec.name, 1)) is not None or bool(used_on)
                outcome = "new tasks wait until you restore or create it" if is_awaited else "is created empty"
                self._warn(spec, f"{path} no longer exists on any node, and {outcome}", path)

    def _warn_of_one_node(self, spec: ServiceSpec) -> None:
        """Say that replicas which share a volume don't make a service survive a host."""
        if has_one_slot(spec) or len(self._allowed([spec])) <= 1:
            return
        shared: set[str] = set()
        on_disk, in_memory = local_volumes(spec), memory_volumes(spec)
        for other in self._specs:
            written = {name for name, is_written in disk_volumes(self._view, other).items() if is_written}
            shared |= written.intersection(on_disk)
            if other is not spec:
                shared |= memory_volumes(other) & in_memory
        if shared:
            name = min(shared)
            text = (
                f"all its replicas run on the one node that has volume {name}, and stop if that node fails; "
                f"to use several nodes, keep these files in object or network storage, or set the label "
                f"{STATEFUL}=false for a separate copy on each node"
            )
            self.advice.append(hint(text, spec.name, "mount", name))

    def _warn_of_split_volumes(self, spec: ServiceSpec) -> None:
        """Say that replicas on several nodes won't see what another service has in the same volume."""
        if not has_slots(spec) or has_one_slot(spec) or HOME.is_set(spec.labels | self.services[spec.name].labels):
            return
        others = {name for other in self._specs if other is not spec for name in local_volumes(other)}
        # replicas that only read follow the writer
        own = {name for name, is_written in local_volumes(spec).items() if is_written or is_spread(spec)}
        if len(self._allowed([spec])) <= 1:
            return
        for name in sorted(others & own):
            self._warn(
                spec,
                f"each node has its own volume {name}, so tasks on different nodes don't share its data; "
                f"set the label {HOME} of its services to one node, or use network storage",
                name,
            )

    def _warn(self, spec: ServiceSpec, text: str, source: str = "") -> None:
        self.advice.append(caution(text, spec.name, "mount" if source else "", source))

    def _allowed(self, group: Sequence[ServiceSpec]) -> list[str]:
        """Return the nodes on which all of these services may run, whatever their state."""
        nodes = list(self._view.nodes())
        for spec in group:
            home = labelled_home(spec, self._view)
            if home is not None:
                nodes = [node for node in nodes if node.id == home.id]
            nodes = [node for node in nodes if may_run_on(spec, node)]
        return [node.id for node in nodes]

    def _holders(self, path: str) -> list[str]:
        return [node_id for node_id, paths in self._found.items() if path in paths]

    def _is_everywhere(self, path: str) -> bool:
        return len(self._holders(path)) == len(self._found)

    def _names(self, node_ids: Iterable[str]) -> str:
        return ", ".join(sorted(node_name(self._view.node(node_id), node_id) for node_id in node_ids))

    def _has_run(self, spec: ServiceSpec) -> bool:
        present = self._view.service_named(spec.name)
        return present is not None and any(task.running_since_ns for task in self._view.tasks_of_service(present.id))

    def _deployed_spec(self, spec: ServiceSpec) -> ServiceSpec:
        """Return the spec that is deployed, or an empty one."""
        present = self._view.service_named(spec.name)
        return present.spec if present is not None else ServiceSpec()

    def _mounted_so_far(self, spec: ServiceSpec) -> list[str]:
        return [mount.source for mount in mounts_of(self._deployed_spec(spec), "bind")]

    def _new(self, spec: ServiceSpec, paths: Iterable[str], is_node_away: bool) -> list[str]:
        """Return the paths that are to be created, because no node has them."""
        creatable = self._creatable
        if is_node_away:
            # a folder that the service has used so far is presumably on that node
            creatable = creatable.difference(self._mounted_so_far(spec))
        return [path for path in paths if path in creatable and not self._holders(path)]

    def _own_paths(self, specs: Sequence[ServiceSpec]) -> set[str]:
        """Return the folders that are never shared storage, however many nodes have one of that path."""
        own = {path for spec in specs for path in (*self._created_so_far(spec), *entrusted_paths(spec))}
        return own | {path for spec in specs for path in bound_paths(spec) if path in self._unshared}

    def _created_so_far(self, spec: ServiceSpec) -> list[str]:
        """Return the sources that the running service creates, and still may. Changing that would replace its tasks."""
        return [path for path in created_paths(self._deployed_spec(spec)) if path in self._creatable]


def _obstacle(spec: ServiceSpec, text: str, source: str) -> Effect:
    return obstacle(name=spec.name, text=text, topic="mount" if source else "", detail=source)
