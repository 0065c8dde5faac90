"""Input and results of `shoal doctor`: facts about a machine and the paths between nodes, and findings."""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.containers.runtimes import Runtimes
from shoal.model.netstate import WIREGUARD_PORT
from shoal.model.status.remedies import RemedyStep, as_prose, single_step

GOOD, NOTE, PROBLEM = "good", "note", "problem"


class CheckResult(Struct):
    """The result of one check. `level`: good, note (works with restrictions) or problem. `remedy`: what to do."""

    check: str
    level: str
    text: str
    remedy: str = ""
    # for a result that becomes a finding, if its remedy has a command or several steps
    steps: tuple[RemedyStep, ...] = ()

    @classmethod
    def problem(cls, check: str, text: str, *steps: RemedyStep) -> CheckResult:
        return cls(check=check, level=PROBLEM, text=text, remedy=as_prose(steps), steps=steps)

    @property
    def advice(self) -> tuple[RemedyStep, ...]:
        return self.steps or single_step(self.remedy)


class Leftover(Struct):
    """A kernel object with the mark of a daemon that no longer exists. `removal`: the command that removes it."""

    owner: str
    what: str
    removal: str


class ClosedPort(Struct):
    """A port that other nodes need, but the host's firewall refuses. `opening`: the command that opens it."""

    port: str
    chain: str
    opening: str


class FirewallFacts(Struct):
    """The effects of the host's firewall on the node's network.

    `refusing`: chains that drop containers' packets. `flushed`: missing rules of a running node. `has_no_zone`:
    firewalld doesn't know the containers' interface. `file_error`: the error in the administrator's own rules.
    `lacks_port_filter`: the table with which `shoal fleet` has closed the swarm's ports is gone.
    """

    refusing: tuple[str, ...] = ()
    flushed: tuple[str, ...] = ()
    has_no_zone: bool = False
    closed_ports: tuple[ClosedPort, ...] = ()
    lacks_iptables: bool = False
    lacks_port_filter: bool = False
    file_error: str = ""


class HostSetup(Struct):
    """The host's configuration, as far as it affects the daemon.

    `overlaps`: routes that overlap the node's own ranges. `most_neighbours`: the size limit of the kernel's neighbour
    table, None if it can't be read in the daemon's namespace.
    """

    firewall: FirewallFacts = FirewallFacts()
    overlaps: tuple[str, ...] = ()
    most_neighbours: int | None = None
    has_ipv6: bool = True
    has_name_servers: bool = True
    has_memory_controller: bool = True
    # why the host should be rebooted; empty if it needn't be
    reboot_reason: str = ""


class MachineFacts(Struct):
    """One machine.

    `features`: the tested kernel features, each with the error message, empty if it works. `runtimes`: those that
    containers can have. `unusable_runtimes`: names of those whose programs are missing.
    """

    is_root: bool
    # what root lacks in a container, with the remedy
    missing_privileges: str = ""
    programs: dict[str, bool] = {}
    features: dict[str, str] = {}
    leftovers: tuple[Leftover, ...] = ()
    host: HostSetup = HostSetup()
    runtimes: Runtimes = Runtimes()
    unusable_runtimes: tuple[str, ...] = ()


class HelperFacts(Struct):
    """A helper process of the daemon; `is_wanted`: it should be running."""

    name: str
    is_alive: bool
    is_wanted: bool
    log: str


class PeerFacts(Struct):
    """The VXLAN path to another node, tested by an echo through the routing mesh.

    `refusal`: why it wasn't tested. `carries_whole`: packets of `mtu_bytes` were answered, too. `skew_ms`: how far the
    other node's clock is ahead, None if unknown.
    """

    node_number: int
    address: str
    refusal: str = ""
    answers: bool = False
    carries_whole: bool = False
    mtu_bytes: int = 0
    skew_ms: int | None = None


class WireGuardPeerFacts(Struct):
    """The path of encrypted networks to a node with tasks on a network that this node has, too, tested by an echo.

    `port`: the other node's UDP port for WireGuard. `has_key`: it has announced its key, without which there is no
    path.
    """

    node_number: int
    address: str
    port: int
    has_key: bool = True
    answers: bool = False
    carries_whole: bool = False
    mtu_bytes: int = 0


class PathFacts(Struct):
    """The paths from this node to the others.

    `port`: UDP port of VXLAN. `secret_port`: UDP port of encrypted networks; `secret_refusal`: why nothing can listen
    there, empty if this node does or could.
    """

    port: int = 4789
    peers: tuple[PeerFacts, ...] = ()
    secret_port: int = WIREGUARD_PORT
    secret_refusal: str = ""
    secret_peers: tuple[WireGuardPeerFacts, ...] = ()


class ManagerFacts(Struct):
    """A manager's node port, tested over TCP; `refusal` is empty if it accepts connections."""

    address: str
    refusal: str = ""


class PortConflict(Struct):
    """A published port, such as `80/tcp`, on which another program of the host listens, and its address there."""

    port: str
    address: str


class SwarmFacts(Struct):
    """What only a daemon knows: its helper processes, and the paths from this node to others."""

    own_address: str = ""
    # differs from `own_address` if the host has been given a new one
    stored_address: str = ""
    has_session: bool = False
    state: str = ""
    error: str = ""
    helpers: tuple[HelperFacts, ...] = ()
    managers: tuple[ManagerFacts, ...] = ()
    paths: PathFacts = PathFacts()
