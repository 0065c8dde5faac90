"""The rulesets of published ports, as text for `nft`: the host's and the ingress sandbox's. Pure.

The path of a packet to port 8080 of a node, published for a service whose tasks listen on port 80:

    client
      |  to NODE:8080
    host namespace, chain `prerouting` (or `output`, if the client is on the host)
      |  `host_ports` has the port: translated to the task that published it in host mode; skips the next step
      |  `ports` has the port:      translated to the sandbox's end of the link, port 8080
      |  link ingh-MARK
    ingress sandbox, chain `prerouting`
      |  `ports` leads to chain `port_tcp_8080`, which translates to one of the tasks, port 80
      |- bridge gw0 -------------------------------- task on this node
      |- VXLAN ing0 -- other node's sandbox -- gw0 -- task on another node (see mesh.py)

The task sees the client's own address. Connection tracking undoes the translations in the replies, which take the same
way back. Only clients on the node itself, containers included, get another source address, as theirs would not lead
back.

nft loads these texts at the start, and again if the kernel refuses a change from port_batches.py. Each replaces its
table in one transaction.
"""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.network.ingress.port_state import BalancedPort, ForwardedPort, PortState
from shoal.network.kernel.nft import elements, nat_chains, replace_table
from shoal.network.settings import KernelNames

# the same on all nodes, so that each sends a client to the same task
SOURCE_SEED = 0x5EA5
# what the names of the sandbox's links to networks of this node begin with
EXIT_LINKS = "via"


class NodeAddresses(Struct):
    """The addresses of a node's ingress: both ends of the link to the sandbox, and the subnet of the tasks behind it.

    `gateway_address`: what tasks there have as their gateway: the host itself, as on Docker's bridges.
    """

    host_link_address: str
    sandbox_link_address: str
    gateway_network: str
    gateway_address: str


def chain_name(protocol: str, published_port: int) -> str:
    return f"port_{protocol}_{published_port}"


def render_host(names: KernelNames, addresses: NodeAddresses, state: PortState) -> str:
    """Return the ruleset for the host's namespace.

    The chain `guard` makes up for the setting route_localnet, which lets clients on the host use 127.0.0.1 but would
    also let others on the network reach it. Ports are translated just before a Docker Engine would, so that it is
    certain which of the two gets a port that both publish.
    """
    link = f'"{names.host_link}"'
    ports = elements([f"{port.protocol} . {port.published_port}" for port in state.balanced if not port.is_limited])
    everywhere = [port for port in state.forwarded if not port.host_address]
    by_address = [port for port in state.forwarded if port.host_address]
    forwarded = elements([_forward(port) for port in everywhere])
    addressed = elements([f"{port.host_address} . {_forward(port)}" for port in by_address])
    sources = elements([f"{each.alias} : {each.source}" for each in state.exits if each.source])
    publish = (
        "    fib daddr type local meta l4proto { tcp, udp, sctp } "
        "dnat ip to ip daddr . meta l4proto . th dport map @address_ports\n"
        "    fib daddr type local meta l4proto { tcp, udp, sctp } "
        "dnat ip to meta l4proto . th dport map @host_ports\n"
        f"    fib daddr type local meta l4proto . th dport @ports dnat to {addresses.sandbox_link_address}\n"
    )
    body = f"""  set ports {{
    type inet_proto . inet_service
{ports}  }}
  map host_ports {{
    type inet_proto . inet_service : ipv4_addr . inet_service
{forwarded}  }}
  map address_ports {{
    type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service
{addressed}  }}
  map sources {{
    type ipv4_addr : ipv4_addr
{sources}  }}
  chain guard {{
    type filter hook prerouting priority -300; policy accept;
    ip daddr 127.0.0.0/8 iifname != "lo" drop
  }}
  chain forward {{
    type filter hook forward priority 0; policy accept;
    ct state new oifname {link} ct status & dnat == 0 drop
  }}
"""
    masquerade = f"""\
    oifname {link} ip saddr 127.0.0.0/8 masquerade
    oifname {link} fib saddr type local masquerade
    iifname {link} snat to ip saddr map @sources
    iifname {link} masquerade
    iifgroup {names.open_group} oifname {link} masquerade
"""
    body += nat_chains("prerouting", -102, publish) + nat_chains("output", -102, publish)
    body += nat_chains("postrouting", 100, masquerade)
    return replace_table("ip", names.table, body)


def _forward(port: ForwardedPort) -> str:
    return f"{port.protocol} . {port.published_port} : {port.address} . {port.target_port}"


def render_sandbox(names: KernelNames, addresses: NodeAddresses, state: PortState, gateway: str) -> str:
    """Return the ruleset for the ingress sandbox. `gateway`: its own address on the bridge, which stands for the host.

    The chains `input` and `forward` refuse what no port takes. Otherwise a UDP client that sends before there is a
    backend would be tracked as a client of the sandbox itself, and stay that when the backend comes.

    What a task begins leads to the host and nowhere else, so tasks reach each other by published ports only, on this
    node and on others. Containers on the predefined bridge are neighbours: these reach each other by address, as with
    Docker. `confined` tasks begin nothing at all. `exits` and `entries` translate the addresses of tasks that have no
    link to the sandbox but reach it through a network of this node.
    """
    link, bridge = f'"{names.sandbox_link}"', f'"{names.sandbox_bridge}"'
    served = [port for port in state.balanced if port.addresses]
    chains = "".join(
        f"  chain {chain_name(port.protocol, port.published_port)} {{\n    {_balance(port)}\n  }}\n" for port in served
    )
    uplink = f"oifname != {link}"
    destinations = f"""\
    iifname {link} ip daddr {addresses.sandbox_link_address} meta l4proto . th dport vmap @ports
    iifname {link} dnat to ip daddr map @entries
    iifname {bridge} ip daddr {gateway} meta l4proto {{ tcp, udp }} dnat to {addresses.host_link_address}
    iifname "{EXIT_LINKS}*" ip daddr {gateway} meta l4proto {{ tcp, udp }} dnat to {addresses.host_link_address}
"""
    sources = f"""\
    oifname {link} snat to ip saddr map @exits
    oifname {bridge} ip saddr {addresses.host_link_address} snat to {addresses.gateway_address}
"""
    body = f"""{chains}{_sandbox_sets(served, state)}  chain input {{
    type filter hook input priority 0; policy accept;
    iifname {link} meta l4proto tcp reject with tcp reset
    iifname {link} meta l4proto != icmp reject
  }}
  chain refuse {{
    meta l4proto tcp reject with tcp reset
    reject
  }}
  chain from_task {{
    ct state new ip saddr @confined goto refuse
    ip saddr @confined drop
    oifname {link} accept
    ip saddr @neighbours ip daddr @neighbours accept
    ip saddr . ip daddr @linked accept
    drop
  }}
  chain forward {{
    type filter hook forward priority 0; policy accept;
    iifname {link} oifname {link} goto refuse
    ct state established,related accept
    iifname {bridge} goto from_task
    iifname "{EXIT_LINKS}*" {uplink} drop
    oifname "{EXIT_LINKS}*" iifname != {link} drop
  }}
"""
    body += nat_chains("prerouting", -100, destinations)
    body += nat_chains("postrouting", 100, sources)
    return replace_table("ip", names.table, body)


def _sandbox_sets(served: list[BalancedPort], state: PortState) -> str:
    """Return the sets and maps of the sandbox. `served`: the ports that have backends."""
    ports = elements(
        [
            f"{port.protocol} . {port.published_port} : goto {chain_name(port.protocol, port.published_port)}"
            for port in served
        ]
    )
    exits = elements([f"{each.address} : {each.alias}" for each in state.exits])
    entries = elements([f"{each.alias} : {each.address}" for each in state.exits if each.is_entry])
    return f"""  map ports {{
    type inet_proto . inet_service : verdict
{ports}  }}
  map exits {{
    type ipv4_addr : ipv4_addr
{exits}  }}
  map entries {{
    type ipv4_addr : ipv4_addr
{entries}  }}
  set neighbours {{
    type ipv4_addr
{elements(state.neighbours)}  }}
  set confined {{
    type ipv4_addr
{elements(state.confined)}  }}
  set linked {{
    type ipv4_addr . ipv4_addr
{elements([" . ".join(pair) for pair in state.linked])}  }}
"""


def _balance(port: BalancedPort) -> str:
    rules = []
    for seed, share in enumerate(port.shares(), SOURCE_SEED):
        entries = ", ".join(f"{index} : {address}" for index, address in enumerate(share.addresses))
        choice = (
            f"jhash ip saddr mod {share.out_of} seed {seed:#x}" if port.by_source else f"numgen inc mod {share.out_of}"
        )
        rules.append(f"meta l4proto {port.protocol} dnat to {choice} map {{ {entries} }}:{share.target_port}")
    return "\n    ".join(rules)
