"""Turns facts about a machine and a swarm into findings: what works, what doesn't, and how to fix it.

The facts are gathered elsewhere, so any host can be judged in a test. What every node needs is a problem if it is
missing, such as VXLAN. What only some swarms need is a note, such as WireGuard, and doesn't make the doctor fail.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import PurePath

from shoal.core.status.doctor.host_diagnosis import examine_host
from shoal.lib.addresses import host_of
from shoal.model.status.checks import Check
from shoal.model.status.diagnosis import (
    GOOD,
    NOTE,
    PROBLEM,
    CheckResult,
    HelperFacts,
    Leftover,
    MachineFacts,
    ManagerFacts,
    PathFacts,
    PeerFacts,
    PortConflict,
    SwarmFacts,
    WireGuardPeerFacts,
)
from shoal.model.status.remedies import RemedyStep

MAX_SKEW_MS = 5_000
NAMESPACES, VETH, BRIDGE, VXLAN = "network namespaces", "veth", "bridge", "vxlan"
NFTABLES, EGRESS_HOOK, OVERLAYFS, TUN, WIREGUARD = "nftables", "egress hook", "overlayfs", "tun", "wireguard"
WIREGUARD_TOOL, WIREGUARD_PROGRAM = "wg", "wireguard-go"
# kernel features every node needs, and how to get them
NEEDED = {
    NAMESPACES: "run a kernel with CONFIG_NET_NS",
    VETH: "modprobe veth, or a kernel with CONFIG_VETH",
    BRIDGE: "modprobe bridge, or a kernel with CONFIG_BRIDGE",
    VXLAN: "modprobe vxlan, or a kernel with CONFIG_VXLAN",
    NFTABLES: "modprobe nft_chain_nat nft_numgen nft_fib_ipv4, or a kernel with CONFIG_NF_TABLES, NFT_NAT, NFT_NUMGEN",
    OVERLAYFS: "modprobe overlay, or a kernel with CONFIG_OVERLAY_FS",
}
# after an upgrade, the modules of the running kernel are gone
AFTER_UPGRADE = "; if the kernel was upgraded since the last start, reboot"
PACKAGES = {"nft": "nftables", "runc": "runc"}


def examine_machine(facts: MachineFacts) -> tuple[CheckResult, ...]:
    """Diagnose a machine."""
    if facts.missing_privileges:
        # the other checks would blame the kernel for what root may not do
        return (_root(facts),)
    return (
        _root(facts),
        *(_program(name, facts.programs.get(name, False)) for name in PACKAGES),
        *_runtime(facts),
        *(_feature(name, facts.features[name]) for name in NEEDED if name in facts.features),
        *_egress_hook(facts),
        _encryption(facts),
        *_leftovers(facts.leftovers),
        *examine_host(facts.host),
    )


def examine_swarm(facts: SwarmFacts) -> tuple[CheckResult, ...]:
    """Diagnose a daemon's participation in its swarm."""
    return (
        *_membership(facts),
        *(_helper(helper) for helper in facts.helpers),
        *_managers(facts),
        *(finding for peer in facts.paths.peers for finding in _peer(peer, facts)),
        *_secret_port(facts.paths),
        *(_secret_peer(peer, facts) for peer in facts.paths.secret_peers),
    )


def examine_dropped_files(folders: Iterable[PurePath]) -> tuple[CheckResult, ...]:
    """`folders`: one for each time that 0.9 has taken files out of a volume, which may have been uploads."""
    places = sorted({str(folder.parent) for folder in folders})
    if not places:
        return ()
    text = f"Shoal 0.9 has taken files that an image no longer had out of volumes, and put them in {', '.join(places)}"
    remedy = "copy back any uploads among them, then delete those folders"
    return (CheckResult(check="dropped files", level=PROBLEM, text=text, remedy=remedy),)


def examine_set_aside(things: Iterable[tuple[object, str]]) -> tuple[CheckResult, ...]:
    """Report what a daemon could not read or remove, given each place with the reason."""
    return tuple(
        CheckResult(
            check="set aside", level=PROBLEM, text=reason, remedy=f"save what you need from {place}, then delete it"
        )
        for place, reason in things
    )


def examine_port_conflicts(conflicts: Iterable[PortConflict]) -> tuple[CheckResult, ...]:
    """Report the published ports that other programs of the host listen on."""
    return tuple(
        CheckResult.problem(
            "published ports",
            f"{conflict.port} is published, but another program listens there on {conflict.address} "
            "and may lose its clients",
            RemedyStep("publish another port, or move that program"),
            RemedyStep("`ss -lnptu` names it"),
        )
        for conflict in conflicts
    )


def is_good(findings: tuple[CheckResult, ...]) -> bool:
    """Whether there are no problems."""
    return all(finding.level != PROBLEM for finding in findings)


def _root(facts: MachineFacts) -> CheckResult:
    if facts.missing_privileges:
        lack, _, remedy = facts.missing_privileges.partition(": ")
        return CheckResult(check="root", level=PROBLEM, text=lack, remedy=remedy)
    if facts.is_root:
        return CheckResult(check="root", level=GOOD, text="running as root")
    text = "not root: shoald creates namespaces, mounts and cgroups, and most checks here need root, too"
    return CheckResult(check="root", level=PROBLEM, text=text, remedy="run as root")


def _program(name: str, is_there: bool) -> CheckResult:
    if is_there:
        return CheckResult(check=f"program {name}", level=GOOD, text="is installed")
    remedy = f"apt-get install --no-install-recommends {PACKAGES[name]}"
    return CheckResult(check=f"program {name}", level=PROBLEM, text="not found on the PATH", remedy=remedy)


def _runtime(facts: MachineFacts) -> Iterator[CheckResult]:
    runtimes = facts.runtimes
    text = f"{runtimes.default}: {runtimes.reason}" if runtimes.reason else runtimes.default
    yield CheckResult(check="runtime of new containers", level=GOOD, text=text)
    for name in facts.unusable_runtimes:
        yield CheckResult(
            check=f"runtime {name}",
            level=PROBLEM,
            text=f"{runtimes.by_name[name].path} is not a program on this host: containers with it can't start",
            remedy="install it, or correct --add-runtime or `runtimes` in daemon.json",
        )


def _feature(name: str, refusal: str) -> CheckResult:
    """`refusal`: the kernel's error when the feature was tried; empty if it worked."""
    if not refusal:
        return CheckResult(check=f"kernel {name}", level=GOOD, text="works")
    return CheckResult(
        check=f"kernel {name}", level=PROBLEM, text=f"refused: {refusal}", remedy=f"{NEEDED[name]}{AFTER_UPGRADE}"
    )


def _egress_hook(facts: MachineFacts) -> Iterator[CheckResult]:
    refusal = facts.features.get(EGRESS_HOOK)
    if refusal is None:
        return
    check = f"kernel {EGRESS_HOOK}"
    if not refusal:
        yield CheckResult(check=check, level=GOOD, text="works")
    else:
        text = "missing: replies through other nodes are routed by one rule per node, searched in sequence"
        yield CheckResult(
            check=check, level=NOTE, text=text, remedy="use Linux 5.16 or newer for a swarm of many nodes"
        )


def _encryption(facts: MachineFacts) -> CheckResult:
    """Encrypted networks need the tool `wg`, and either the kernel's WireGuard or wireguard-go with a tun device."""
    check = "encrypted networks"
    has_kernel = facts.features.get(WIREGUARD) == ""
    has_program = facts.programs.get(WIREGUARD_PROGRAM, False) and facts.features.get(TUN) == ""
    missing = [] if facts.programs.get(WIREGUARD_TOOL, False) else ["wireguard-tools"]
    if not has_kernel and not facts.programs.get(WIREGUARD_PROGRAM, False):
        missing.append("wireguard-go")
    if not missing and (has_kernel or has_program):
        way = "the kernel's WireGuard" if has_kernel else f"{WIREGUARD_PROGRAM}, as the kernel has no WireGuard"
        return CheckResult(check=check, level=GOOD, text=f"supported, by {way}")
    remedy = f"for --opt encrypted: apt-get install --no-install-recommends {' '.join(missing)}"
    if not missing:
        remedy = "for --opt encrypted: modprobe wireguard or tun, or create /dev/net/tun"
    return CheckResult(check=check, level=NOTE, text="not supported on this node", remedy=remedy)


def _leftovers(leftovers: tuple[Leftover, ...]) -> Iterator[CheckResult]:
    """Report what daemons that no longer run have left on the host, with one result for each daemon."""
    if not leftovers:
        yield CheckResult(check="leftovers", level=GOOD, text="nothing left of a removed daemon")
    for owner in dict.fromkeys(leftover.owner for leftover in leftovers):
        found = [leftover for leftover in leftovers if leftover.owner == owner]
        yield CheckResult(
            check="leftovers",
            level=PROBLEM,
            text=f"the daemon {owner} is not running, but {', '.join(leftover.what for leftover in found)} remain",
            remedy="start that shoald again, which adopts them; or, if it is gone for good: "
            + "; ".join(leftover.removal for leftover in found),
        )


def _membership(facts: SwarmFacts) -> Iterator[CheckResult]:
    if facts.error:
        remedy = "see the findings below, and the log of shoald"
        yield CheckResult(check="swarm", level=PROBLEM, text=f"{facts.state}: {facts.error}", remedy=remedy)
    elif facts.state == "locked":
        text = "this manager is locked and does not participate"
        yield CheckResult(check="swarm", level=PROBLEM, text=text, remedy="docker swarm unlock")
    elif facts.state:
        yield CheckResult(check="swarm", level=GOOD, text=facts.state)


def _helper(helper: HelperFacts) -> CheckResult:
    if helper.is_alive:
        return CheckResult(check=helper.name, level=GOOD, text="is alive")
    if not helper.is_wanted:
        return CheckResult(check=helper.name, level=GOOD, text="not running, since it has nothing to do")
    remedy = f"shoald restarts it automatically: if that does not help, see {helper.log}"
    return CheckResult(check=helper.name, level=PROBLEM, text="not running", remedy=remedy)


def _managers(facts: SwarmFacts) -> Iterator[CheckResult]:
    """Check the way to each manager, except at the address that this host had before it moved."""
    has_moved = facts.stored_address not in ("", facts.own_address)
    if has_moved and not facts.has_session:
        yield CheckResult(
            check="address",
            level=PROBLEM,
            text=f"this host has moved from {facts.stored_address} to {facts.own_address}, and hasn't found its swarm",
            remedy="if the managers have moved too, run `shoal fleet up --manager HOST` again, and name every node",
        )
    former = facts.stored_address if has_moved else None
    yield from (_manager(manager) for manager in facts.managers if host_of(manager.address) != former)


def _manager(manager: ManagerFacts) -> CheckResult:
    check = f"{Check.MANAGER} {manager.address}"
    if not manager.refusal:
        return CheckResult(check=check, level=GOOD, text="accepts connections")
    port = manager.address.rpartition(":")[2]
    remedy = f"start shoald there, or allow TCP port {port} from all nodes to managers in firewalls"
    text = f"unreachable from here: {manager.refusal}"
    return CheckResult(check=check, level=PROBLEM, text=text, remedy=remedy)


def _between(facts: SwarmFacts, address: str) -> str:
    return f"between {facts.own_address or 'this node'} and {address}"


def _peer(peer: PeerFacts, facts: SwarmFacts) -> Iterator[CheckResult]:
    """Judge the VXLAN path to a node: whether it answers, whether large packets pass, and whether the clocks agree."""
    check = f"{Check.DATA_PATH} to node {peer.node_number} ({peer.address})"
    port = facts.paths.port
    between = _between(facts, peer.address)
    if peer.refusal:
        text = f"cannot be checked: {peer.refusal}"
        yield CheckResult(check=check, level=PROBLEM, text=text, remedy="see the log of shoald on this node")
        return
    if not peer.answers:
        text = f"no answer over VXLAN (UDP port {port}): tasks there are unreachable from here, or can't answer"
        remedy = f"start that node, or allow UDP port {port} in both directions {between}"
        yield CheckResult(check=check, level=PROBLEM, text=text, remedy=remedy)
        return
    if peer.carries_whole:
        yield CheckResult(check=check, level=GOOD, text=f"answers, also to packets of {peer.mtu_bytes} bytes")
    else:
        yield CheckResult(
            check=check,
            level=PROBLEM,
            text=f"answers, but packets of {peer.mtu_bytes} bytes inside VXLAN are lost: large responses will hang",
            remedy=f"the path {between} has a smaller MTU than its interfaces: set theirs to what it can carry",
        )
    if peer.skew_ms is not None and abs(peer.skew_ms) > MAX_SKEW_MS:
        text = f"its clock is {abs(peer.skew_ms) / 1000:.1f} s {'ahead of' if peer.skew_ms > 0 else 'behind'} this one"
        remedy = "run a time service (chrony, systemd-timesyncd) on both: certificates and logs depend on it"
        yield CheckResult(check=f"{Check.CLOCK} of node {peer.node_number}", level=PROBLEM, text=text, remedy=remedy)


def _secret_port(paths: PathFacts) -> Iterator[CheckResult]:
    if paths.secret_refusal:
        yield CheckResult(
            check="port of encrypted networks",
            level=NOTE,
            text=f"cannot listen on UDP port {paths.secret_port}: {paths.secret_refusal}",
            remedy="stop the program that uses it (ss -ulpn), or start shoald with another --wireguard-port",
        )


def _secret_peer(peer: WireGuardPeerFacts, facts: SwarmFacts) -> CheckResult:
    """Judge the WireGuard path to a node, which encrypted networks use."""
    check = f"{Check.ENCRYPTED_PATH} to node {peer.node_number} ({peer.address})"
    between = _between(facts, peer.address)
    if not peer.has_key:
        text = "that node has announced no key: its tasks on encrypted networks are unreachable"
        return CheckResult(
            check=check, level=PROBLEM, text=text, remedy="run shoal doctor there to see what is missing"
        )
    if not peer.answers:
        text = f"no answer through WireGuard (UDP port {peer.port}): its tasks on encrypted networks are unreachable"
        remedy = f"allow UDP ports {peer.port} and {facts.paths.secret_port} in firewalls {between}"
        return CheckResult(check=check, level=PROBLEM, text=text, remedy=remedy)
    if not peer.carries_whole:
        text = f"answers, but packets of {peer.mtu_bytes} bytes inside WireGuard are lost: large responses will hang"
        remedy = f"the path {between} has a smaller MTU than its interfaces: set theirs to what it can carry"
        return CheckResult(check=check, level=PROBLEM, text=text, remedy=remedy)
    return CheckResult(check=check, level=GOOD, text=f"answers, also to packets of {peer.mtu_bytes} bytes")
