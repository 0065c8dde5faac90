"""A host as the user names it, and as it describes itself before anything is changed."""

from __future__ import annotations

import re
from ipaddress import IPv4Address, IPv4Network, ip_address

from shoal.errors import InvalidArgument
from shoal.lib.addresses import MAX_PORT
from shoal.model.base import Struct

# on a host: a folder for each version of the bundle, and the link `current`
BUNDLES = "/opt/shoal"
# on a host: what `shoal fleet` needs to continue a run or to undo an upgrade
NOTES = "/var/opt/shoal"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
# nothing in it can be taken for an option of ssh, or means anything to a shell
_TARGET = re.compile(r"(?:ssh://)?(?:(\w[\w.-]*)@)?(\w[\w.-]*|\[[0-9a-fA-F:]+\])(?::([0-9]{1,5}))?", re.ASCII)
_FIREWALL = re.compile(r"(ufw|firewalld|iptables|nftables)( [\w./-]+)*", re.ASCII)
# 127.0.0.0/8, the same within IPv6, and ::1, as /proc/net has them on little-endian machines
_LOOPBACK = re.compile(r"((0{16}FFFF0000)?\w{6}7F|0{24}01000000):")
_PRIVATE = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10")))


class Target(Struct):
    """Where ssh connects. Without a user or port, ssh's configuration decides."""

    host: str
    user: str = ""
    port: int = 0

    @property
    def name(self) -> str:
        """The form in which users write it."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return (f"{self.user}@" if self.user else "") + host + (f":{self.port}" if self.port else "")


class Ports(Struct):
    """The ports between nodes."""

    node: int = 2377
    data: int = 4789
    wireguard: int = 51820

    @property
    def named(self) -> tuple[str, str, str]:
        """The three with their protocols."""
        return f"{self.node}/tcp", f"{self.data}/udp", f"{self.wireguard}/udp"

    @property
    def guarded(self) -> tuple[str, str]:
        """Those that are closed to strangers. WireGuard answers none, and the host's own VPN may have its port."""
        return self.named[:2]


class Login(Struct):
    """An SSH connection as the host sees it, which behind NAT isn't what was dialed. What is unknown is empty."""

    client: str = ""
    server: str = ""
    server_port: str = ""


class Membership(Struct):
    """A host's place in a swarm of Shoal. Only managers know the `cluster_id`. `state`: as in `docker info`."""

    state: str = "inactive"
    node_id: str = ""
    cluster_id: str = ""
    address: str = ""
    is_manager: bool = False


class EarlierVersion(Struct):
    """What a host had before its last upgrade; after an undo, that is what it has now.

    `level`: the highest feature level that it knows. `is_pending`: the host hasn't returned from that upgrade.
    """

    version: str
    level: int
    is_pending: bool = False


class Host(Struct):
    """What a host says of itself.

    `package_version`: of the installed Debian package, or else bundle. `installer`: apt-get or dnf.
    `has_shoal`: the command is there, however it was installed.
    `addresses`: those at which other hosts may reach it. `busy_ports`: such as `2377/tcp`.
    `kept`: the packages and bundles that it can install again, by their file names.
    `firewalls`: those that drop by default, as `firewall.py` names them. `firewall_rules`: its stored `Rules`.
    `public_ports`: those that listen beyond loopback. `login_ports`: of SSH, and of a VPN that may carry it.
    `loads_nftables`: the service that loads nftables.conf is enabled.
    `runs_own_loader`: a unit or script of the administrator names the script that loads Shoal's rules.
    `iptables_at_boot`: the files that an enabled service loads, whether or not their rules are in force now.
    `installed_firewalls`: ufw, and iptables with its file, whether they are on or off.
    """

    name: str
    hostname: str = ""
    architecture: str = ""
    installer: str = ""
    python: tuple[int, ...] = ()
    has_systemd: bool = False
    package_version: str = ""
    has_bundle: bool = False
    has_shoal: bool = False
    has_docker: bool = False
    addresses: tuple[str, ...] = ()
    busy_ports: tuple[str, ...] = ()
    membership: Membership = Membership()
    earlier: EarlierVersion | None = None
    kept: tuple[str, ...] = ()
    firewalls: tuple[str, ...] = ()
    firewall_rules: str = ""
    public_ports: tuple[str, ...] = ()
    login_ports: tuple[str, ...] = ()
    loads_nftables: bool = False
    runs_own_loader: bool = False
    iptables_at_boot: tuple[str, ...] = ()
    installed_firewalls: tuple[str, ...] = ()

    @property
    def is_member(self) -> bool:
        """Whether it is in a swarm of Shoal, or on its way into one."""
        return self.membership.state != "inactive"


class Package(Struct):
    """A Debian package or a bundle of Shoal on the user's machine, or one that `is_kept` on the host."""

    path: str
    version: str
    architecture: str
    is_kept: bool = False

    @property
    def is_bundle(self) -> bool:
        """Whether it brings its own Python."""
        return not self.path.endswith(".deb")


def parse_target(text: str) -> Target:
    """Parse `[user@]host[:port]`. Raises InvalidArgument."""
    found = _TARGET.fullmatch(text)
    if found is None or not 0 < int(found[3] or 22) <= MAX_PORT:
        raise InvalidArgument(f'host "{text}": use [user@]host[:port], or a name from your ssh configuration')
    return Target(host=found[2].strip("[]"), user=found[1] or "", port=int(found[3] or 0))


def parse_login(text: str) -> Login:
    """Parse SSH_CONNECTION. An sshd on a pipe has words in the place of addresses."""
    words = text.split()
    try:
        client, _, server, port = words
        return Login(client=str(ip_address(client)), server=str(ip_address(server)), server_port=port)
    except ValueError:
        return Login(server_port="".join(words[-1:]))


def parse_package(path: str) -> Package:
    """Read a package's version and architecture from its name. Raises InvalidArgument."""
    found = re.fullmatch(r"shoal_(\d[\w.+~-]*)_([a-z0-9]+)\.(?:deb|tar\.gz)", path.rpartition("/")[2], re.ASCII)
    if found is None:
        raise InvalidArgument(
            f"--package {path}: use a file shoal_VERSION_ARCHITECTURE.deb or .tar.gz, as scripts/package makes"
        )
    return Package(path=path, version=found[1], architecture=found[2])


def parse_survey(name: str, text: str) -> Host:
    """Parse lines of a key and a value. Other lines, such as the greetings of a shell, are ignored."""
    pairs = [line.strip().partition(" ")[::2] for line in text.splitlines()]
    single = dict(pairs)
    machine = single.get("architecture", "")
    of_ssh = {f"{value}/tcp" for key, value in pairs if key == "ssh" and value.isdecimal()}
    listeners = [(key, value) for key, value in pairs if key in ("tcp", "udp")]
    # a new login would still pass through a tunnel that is up, and lock the user out later
    of_tunnels = {_port(key, value) for key, value in pairs if key == "udp" and "tunnel" in single}
    return Host(
        name=name,
        hostname=single.get("hostname", ""),
        architecture=ARCHITECTURES.get(machine, machine),
        installer=single.get("installer", ""),
        python=tuple(int(part) for part in re.findall(r"\d+", single.get("python", ""))[:2]),
        has_systemd="systemd" in single,
        package_version=single.get("package") or single.get("bundle", ""),
        has_bundle="bundle" in single,
        has_shoal="shoal" in single,
        has_docker="docker" in single,
        addresses=tuple(dict.fromkeys(value for key, value in pairs if key == "address" and _is_usable(value))),
        busy_ports=tuple(sorted({_port(key, value) for key, value in listeners})),
        earlier=_earlier(single.get("pending", ""), True) or _earlier(single.get("previous", ""), False),
        kept=tuple(value for key, value in pairs if key == "kept"),
        firewalls=tuple(dict.fromkeys(value for key, value in pairs if key == "filter" and _FIREWALL.fullmatch(value))),
        firewall_rules=single.get("firewall", ""),
        public_ports=tuple(sorted({_port(key, value) for key, value in listeners if not _LOOPBACK.match(value)})),
        login_ports=tuple(sorted(of_ssh | of_tunnels)),
        loads_nftables="nftables-at-boot" in single,
        runs_own_loader="own-loader" in single,
        iptables_at_boot=tuple(value for key, value in pairs if key == "iptables-at-boot"),
        installed_firewalls=tuple(value for key, value in pairs if key == "installed"),
    )


def _earlier(note: str, is_pending: bool) -> EarlierVersion | None:
    found = re.fullmatch(r"(\d[\w.+~-]*) (\d+)", note, re.ASCII)
    return EarlierVersion(version=found[1], level=int(found[2]), is_pending=is_pending) if found else None


def _port(protocol: str, socket_address: str) -> str:
    hexadecimal = socket_address.rpartition(":")[2]
    return f"{int(hexadecimal, 16)}/{protocol}"


def _is_usable(text: str) -> bool:
    try:
        address = IPv4Address(text)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_link_local)


def is_private(address: str) -> bool:
    """Whether an address is of a range that the internet doesn't route."""
    if ":" in address:
        return address.lower().startswith(("fc", "fd"))
    return any(IPv4Address(address) in network for network in _PRIVATE)
