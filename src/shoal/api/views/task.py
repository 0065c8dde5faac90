"""Converts tasks to Docker's JSON."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from shoal.api.responses import encode
from shoal.api.views.network import attached_network_view
from shoal.api.views.service import iteration_view, port_view, task_spec_view
from shoal.api.views.shared import as_json, meta_view, time_text
from shoal.core.networks.kinds import PREDEFINED
from shoal.core.tasks.finishing import is_finishing
from shoal.lib.json_types import Json
from shoal.model.objects import Network, Task
from shoal.model.states import TaskCause, TaskState
from shoal.store.view import View


class TaskViews:
    """Converts the tasks of one store view; each revision's spec is encoded once for all of its tasks."""

    def __init__(self, view: View, no_traffic: Mapping[str, str] = {}) -> None:
        """`no_traffic`: why tasks get none, by their ids."""
        self._no_traffic = no_traffic
        self._view = view
        self._specs: dict[tuple[str, int], msgspec.Raw] = {}
        self._networks: dict[str, Json] = {}
        self._network_versions: dict[str, int] = {}

    def prepare(self, tasks: Iterable[Task]) -> None:
        """Read the data needed for `tasks` now, so that their JSON can be built after the store has changed."""
        for task in tasks:
            self._spec(task)
            for attachment in task.attachments:
                self._network(attachment.network_id)

    def network_versions(self, task: Task) -> tuple[int, ...]:
        """Return the versions of the networks included in a task's JSON; call `prepare` first."""
        return tuple(self._network_versions.get(attachment.network_id, 0) for attachment in task.attachments)

    def of(self, task: Task) -> Json:
        view = meta_view(task.id, task.meta)
        view["Labels"] = {}
        view["Spec"] = self._spec(task)
        view["ServiceID"] = task.service_id
        if task.slot:
            view["Slot"] = task.slot
        if task.node_id:
            view["NodeID"] = task.node_id
        view["Status"] = _status_view(task)
        if task.id in self._no_traffic:
            view["Status"]["NoTrafficBecause"] = self._no_traffic[task.id]
        view["DesiredState"] = task.desired_state.word
        if task.attachments:
            view["NetworksAttachments"] = [
                {"Network": self._network(attachment.network_id), "Addresses": list(attachment.addresses)}
                for attachment in task.attachments
            ]
        if task.generic_resources:
            view["GenericResources"] = [as_json(resource) for resource in task.generic_resources]
        if task.job_iteration is not None:
            view["JobIteration"] = iteration_view(task.job_iteration)
        view["Volumes"] = None
        return view

    def _spec(self, task: Task) -> msgspec.Raw:
        key = (task.service_id, task.spec_version)
        found = self._specs.get(key)
        if found is None:
            revision = self._view.revision(*key)
            spec = task_spec_view(revision.spec.task_template) if revision is not None else {"ForceUpdate": 0}
            found = self._specs[key] = msgspec.Raw(encode(spec))
        return found

    def _network(self, network_id: str) -> Json:
        found = self._networks.get(network_id)
        if found is None:
            network = self._view.get(Network, network_id) or PREDEFINED.get(network_id)
            found = attached_network_view(network) if network is not None else {"ID": network_id}
            self._networks[network_id] = found
            self._network_versions[network_id] = network.meta.version if network is not None else 0
        return found


def shown_texts(task: Task) -> tuple[str, str]:
    """Return a task's message and error. `service ps` shows only the error, so remarks are in both."""
    status = task.status
    if is_finishing(task):
        return status.message, status.message
    remarks = (task.data_notice if status.state >= TaskState.STARTING else "", status.warning)
    live = (status.unready_because, task.kept_because) if task.is_wanted and not status.state.is_terminal else ()
    message, error = ("; ".join(filter(None, (text, *remarks, *live))) for text in (status.message, status.err))
    return message, error


def _status_view(task: Task) -> Json:
    status = task.status
    view: Json = {"Timestamp": time_text(status.timestamp_ns), "State": status.state.word}
    message, error = shown_texts(task)
    if message:
        view["Message"] = message
    if error:
        view["Err"] = error
    # Shoal's own fields, for what only its tasks do, so that its client needn't parse the texts
    if status.wait is not None and status.err:
        view["Wait"] = {"Kind": status.wait.kind, "Subject": status.wait.subject}
    if status.cause == TaskCause.LISTENS_ELSEWHERE:
        view["ListensElsewhere"] = True
    # clients take it as the sign that they can use the container, and expect it of every task that is starting
    if status.container is not None and status.state >= TaskState.STARTING:
        view["ContainerStatus"] = {
            "ContainerID": status.container.container_id,
            "PID": status.container.pid,
            "ExitCode": status.container.exit_code,
        }
    view["PortStatus"] = {"Ports": [port_view(port) for port in status.host_ports]} if status.host_ports else {}
    return view
