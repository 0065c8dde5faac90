"""Works on the hosts of a swarm one at a time, and stops at the first that doesn't come back."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property

from shoal.cli.fleet.remote import Remote
from shoal.cli.fleet.survey import is_connected, membership_of
from shoal.client.connection import Client
from shoal.client.waiting import wait_for
from shoal.core.fleet.hosts import Host
from shoal.core.fleet.upgrading import leader_last, node_trouble
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.json_types import Json

RETURN_SECONDS = 900.0
SAFE_MOMENT_SECONDS = 900.0


class Rolling:
    """One run. `return_seconds`: the limit of each wait for a host. Raises InvalidArgument without a manager."""

    def __init__(self, remotes: Sequence[Remote], hosts: Sequence[Host], return_seconds: float) -> None:
        self.remotes = {remote.name: remote for remote in remotes}
        self.return_seconds = return_seconds
        self.managers = [self.remotes[host.name] for host in hosts if host.membership.is_manager]
        if not self.managers:
            raise InvalidArgument("none of the hosts is an unlocked manager of a swarm: name every node")

    @property
    def api(self) -> Client:
        """A manager; if possible, not the one whose turn it is or was last."""
        return self.managers[0].shoal

    @cached_property
    def _unlock_key(self) -> str:
        return str(self.api.get("/swarm/unlockkey").get("UnlockKey", ""))

    def in_turn(self, hosts: Sequence[Host], work: Callable[[Host], None], noun: str, participle: str) -> None:
        """Do the work on each host, the leader last. Raises ShoalError, which names the hosts that are left."""
        due = list(hosts)
        # now, since an only manager can't be asked once it is locked
        _ = self._unlock_key
        while due:
            # ordered anew each time, since the leader may have changed
            host, *due = leader_last(due, self._settled_nodes())
            self.managers.sort(key=lambda manager: manager.name == host.name)
            try:
                work(host)
            except ShoalError as error:
                rest = f"Not {participle}: {', '.join(each.name for each in due)}. " if due else ""
                raise ShoalError(
                    f"{error.message}\nThe {noun} stopped at {host.name}. {rest}The same command continues it."
                ) from error

    def wait_for_safe_moment(self, host: Host, *, reboots: bool = False) -> None:
        """Wait until no quorum needs the host."""

        def find_reason() -> str:
            path = f"/shoal/nodes/{host.membership.node_id}/prepare-restart"
            return str(self.api.post(path, query={"reboot": reboots})["WaitsFor"])

        self.remotes[host.name].wait_while(find_reason, "a safe moment", SAFE_MOMENT_SECONDS)

    def wait_for_return(self, host: Host) -> None:
        """Unlock a daemon that has started again, and wait until it is connected and all nodes are ready."""
        remote = self.remotes[host.name]

        def has_returned() -> bool:
            if membership_of(remote).state == "locked":
                remote.shoal.post("/swarm/unlock", {"UnlockKey": self._unlock_key})
            return is_connected(remote)

        wait_for(has_returned, f"{host.name} to return to the swarm (see journalctl -u shoald)", self.return_seconds)
        self._settled_nodes()

    def _settled_nodes(self) -> list[Json]:
        def look() -> list[Json]:
            nodes = self.api.get("/nodes")
            has_leader = any((node.get("ManagerStatus") or {}).get("Leader") for node in nodes)
            return nodes if has_leader and not any(map(node_trouble, nodes)) else []

        return wait_for(look, "a leader, and every node to be ready", self.return_seconds)
