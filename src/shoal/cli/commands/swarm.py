"""`shoal swarm`."""

from __future__ import annotations

import base64
import ipaddress
import json
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from shoal.cli.commands.route import access_of
from shoal.cli.grammar import LazyGroup, command, flag, flags
from shoal.cli.session import connect, filter_query
from shoal.client.connection import Client, RemoteError
from shoal.client.exchange import CHUNK_BYTES
from shoal.core.settings.service import HTTPS_TRAEFIK
from shoal.core.settings.setting import Setting
from shoal.core.settings.swarm import ENCRYPT_NETWORKS, STANDBY, STANDBY_FAILOVER, SWARM, SWARM_KEEP, SWARM_REPOSITORY
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.values import parse_external_ca, parse_int, parse_node_address, parse_positive_duration, parse_uint
from shoal.lib.files import write_stream
from shoal.lib.user_files import read_user_bytes, read_user_text
from shoal.lib.user_text import decode_text
from shoal.model.netstate import WIREGUARD_PORT

_HERE = "shoal.cli.commands.swarm"
DEFAULT_LISTEN_ADDRESS = "0.0.0.0:2377"
ADDRESS_NEEDED = ("could not choose an IP address to advertise", "could not find the system's IP address")
SERVICE_PORTS = range(1024, 49152)
MAX_MASK_LENGTH = 29
ROTATION_POLL_SECONDS = 0.2

swarm = LazyGroup(
    "swarm",
    lazy={
        "init": (f"{_HERE}:init", "Create a swarm with this node as its first manager"),
        "join": (f"{_HERE}:join", "Join a swarm"),
        "join-token": (f"{_HERE}:join_token", "Show or rotate the join tokens"),
        "leave": (f"{_HERE}:leave", "Leave the swarm"),
        "listen": (f"{_HERE}:listen", "Move this manager to another port"),
        "backup": (f"{_HERE}:backup", "Save the swarm's state to an encrypted file"),
        "ca": (f"{_HERE}:ca", "Show or rotate the swarm's root certificate"),
        "restore": (f"{_HERE}:restore", "Create a swarm from a backup, with this node as its manager"),
        "test-notify": ("shoal.cli.commands.status:test_notify", "Send a test message to the swarm's webhook"),
        "unlock": (f"{_HERE}:unlock", "Unlock a locked manager"),
        "unlock-key": (f"{_HERE}:unlock_key", "Show or rotate the unlock key"),
        "update": (f"{_HERE}:update", "Update the swarm's settings"),
    },
    help="Manage the swarm: create, join, change, leave",
    context_settings={"help_option_names": ["--help"]},
)

_AUTOLOCK = flag("--autolock", text="Require a key to unlock managers after a restart")
_CERT_EXPIRY = flag(
    "--cert-expiry", "duration", "Validity of node certificates", parse=parse_positive_duration, default="2160h0m0s"
)
_HEARTBEAT = flag(
    "--dispatcher-heartbeat",
    "duration",
    "Interval between nodes' heartbeats",
    parse=parse_positive_duration,
    default="5s",
)
_MAX_SNAPSHOTS = flag("--max-snapshots", "uint", "Number of older Raft snapshots to keep", parse=parse_uint)
_SNAPSHOT_INTERVAL = flag(
    "--snapshot-interval", "uint", "Number of log entries between Raft snapshots", parse=parse_uint, default="10000"
)
_EXTERNAL_CA = flag(
    "--external-ca",
    "external-ca",
    "External CA that signs certificates: protocol=cfssl,url=https://...",
    parse=parse_external_ca,
    many=True,
)
_HISTORY = flag(
    "--task-history-limit", "int", "Number of finished tasks to keep per slot", parse=parse_int, default="5"
)


def _read_roots(path: str) -> str:
    return read_user_text(path) if path not in ("", "none") else ""


def _setting_flag(setting: Setting[Any]) -> Callable[[Any], Any]:
    text = f'{setting.help} ("" for {setting.default})' if setting.word else setting.help
    return flag(setting.flag, setting.word, text, parse=_read_roots if setting.word == "file" else None)


def _change_spec(spec: dict[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """Apply the given flags to a swarm's spec."""
    for each in SWARM.values():
        if (value := given.get(each.key)) is not None:
            text = str(value).lower() if isinstance(value, bool) else value
            spec["Labels"] = {**(spec.get("Labels") or {}), each.label: text}
    if given.get("external_ca"):
        spec["CAConfig"] = {**(spec.get("CAConfig") or {}), "ExternalCAs": list(given["external_ca"])}
    for name, owner, field in (
        ("task_history_limit", "Orchestration", "TaskHistoryRetentionLimit"),
        ("dispatcher_heartbeat", "Dispatcher", "HeartbeatPeriod"),
        ("cert_expiry", "CAConfig", "NodeCertExpiry"),
        ("snapshot_interval", "Raft", "SnapshotInterval"),
        ("max_snapshots", "Raft", "KeepOldSnapshots"),
        ("autolock", "EncryptionConfig", "AutoLockManagers"),
    ):
        if given.get(name) is not None:
            spec[owner] = {**(spec.get(owner) or {}), field: given[name]}
    return spec


@command("init", "[OPTIONS]", "Create a swarm with this node as its first manager")
@flag("--advertise-addr", "string", "Address advertised to other nodes (address or interface[:port])")
@_AUTOLOCK
@flag(
    "--availability", "string", 'Availability of this node for tasks ("active", "pause", "drain")', default='"active"'
)
@_CERT_EXPIRY
@flag("--data-path-addr", "string", "Address or interface for service traffic")
@flag("--data-path-port", "uint32", "Port for service traffic (1024 to 49151)", parse=parse_uint)
@flag("--default-addr-pool", "ipNetSlice", "Address pool for networks", many=True)
@flag(
    "--default-addr-pool-mask-length",
    "uint32",
    "Prefix length of the subnets from the pool",
    parse=parse_uint,
    default="24",
)
@_HEARTBEAT
@_setting_flag(ENCRYPT_NETWORKS)
@_EXTERNAL_CA
@flag("--first-vxlan-id", "uint32", "VXLAN id of the routing mesh; networks follow", parse=parse_uint, default="4096")
@flag("--force-new-cluster", text="Create a new single-manager swarm from the current state")
@flag("--listen-addr", "node-addr", "Address to listen on", parse=parse_node_address, default="0.0.0.0:2377")
@_MAX_SNAPSHOTS
@_SNAPSHOT_INTERVAL
@_HISTORY
def init(**given: Any) -> None:
    """Create a swarm, and print how other nodes join."""
    availability = given["availability"] or "active"
    if availability not in ("active", "pause", "drain"):
        raise InvalidArgument(f'invalid availability "{availability}", only active, pause and drain are supported')
    spec: dict[str, Any] = {"Labels": {}}
    _change_spec(spec, given)
    request = {
        "ListenAddr": given["listen_addr"] or DEFAULT_LISTEN_ADDRESS,
        "AdvertiseAddr": given["advertise_addr"] or "",
        "DataPathAddr": given["data_path_addr"] or "",
        "DataPathPort": _checked_port(given["data_path_port"]),
        "DefaultAddrPool": _checked_pools(given["default_addr_pool"], given["default_addr_pool_mask_length"] or 24),
        "SubnetSize": given["default_addr_pool_mask_length"] or 0,
        "ForceNewCluster": bool(given["force_new_cluster"]),
        "AutoLockManagers": bool(given["autolock"]),
        "Availability": availability,
        "Spec": spec,
    }
    if given["first_vxlan_id"]:
        request["FirstVxlanID"] = given["first_vxlan_id"]
    client = connect()
    try:
        node_id = client.post("/swarm/init", request)
    except RemoteError as error:
        if any(text in error.message for text in ADDRESS_NEEDED):
            raise RemoteError(f"{error.message} - specify one with --advertise-addr", error.http_status) from None
        raise
    click.echo(f"Swarm initialized: current node ({node_id}) is now a manager.\n")
    if given[ENCRYPT_NETWORKS.key] is None and ENCRYPT_NETWORKS.of(client.get("/swarm")["Spec"].get("Labels") or {}):
        click.echo(f"Its address is public, so networks are encrypted: open UDP {WIREGUARD_PORT} between the nodes.\n")
    _print_join_command(client, node_id, "worker")
    click.echo("To add a manager to this swarm, run 'shoal swarm join-token manager' and follow the instructions.\n")
    if given["autolock"]:
        _print_unlock_key(client)


def _checked_port(port: int | None) -> int:
    if port and port not in SERVICE_PORTS:
        raise InvalidArgument(f"--data-path-port {port}: use a port from 1024 to 49151")
    return port or 0


def _checked_pools(pools: tuple[str, ...], mask_length: int) -> list[str]:
    for text in pools:
        try:
            pool = ipaddress.ip_network(text)
        except ValueError:
            raise InvalidArgument(f"--default-addr-pool {text}: use a subnet such as 10.20.0.0/16") from None
        if not pool.prefixlen <= mask_length <= MAX_MASK_LENGTH:
            raise InvalidArgument(
                f"--default-addr-pool-mask-length {mask_length}: use {pool.prefixlen} to {MAX_MASK_LENGTH}"
            )
    return list(pools)


def _print_join_command(client: Client, node_id: str, role: str) -> None:
    address = client.get(f"/nodes/{node_id}")["ManagerStatus"]["Addr"]
    token = client.get("/swarm")["JoinTokens"][role.capitalize()]
    click.echo(f"To add a {role} to this swarm, run the following command:\n")
    click.echo(f"    shoal swarm join --token {token} {address}\n")


def _print_unlock_key(client: Client) -> None:
    key = client.get("/swarm/unlockkey").get("UnlockKey", "")
    if not key:
        raise ShoalError("no unlock key is set")
    click.echo(
        "To unlock a swarm manager after it restarts, run the `shoal swarm unlock`\ncommand and provide the key:\n"
    )
    click.echo(f"    {key}\n\nKeep it safe: without it, managers can't be unlocked after a restart.\n")


@command("join", "[OPTIONS] HOST:PORT", "Join a swarm")
@flag("--advertise-addr", "string", "Address advertised to other nodes")
@flag(
    "--availability", "string", 'Availability of this node for tasks ("active", "pause", "drain")', default='"active"'
)
@flag("--data-path-addr", "string", "Address or interface for service traffic")
@flag("--listen-addr", "node-addr", "Address to listen on", parse=parse_node_address, default="0.0.0.0:2377")
@flag("--token", "string", "Join token")
@click.argument("remote", metavar="HOST:PORT")
def join(remote: str, **given: Any) -> None:
    """Join a swarm."""
    client = connect()
    request = {
        "JoinToken": given["token"] or "",
        "ListenAddr": given["listen_addr"] or DEFAULT_LISTEN_ADDRESS,
        "AdvertiseAddr": given["advertise_addr"] or "",
        "DataPathAddr": given["data_path_addr"] or "",
        "RemoteAddrs": [remote],
        "Availability": given["availability"] or "active",
    }
    client.post("/swarm/join", request)
    role = "manager" if client.get("/info")["Swarm"].get("ControlAvailable") else "worker"
    click.echo(f"This node joined a swarm as a {role}.")


@command("join-token", "[OPTIONS] (worker|manager)", "Show or rotate the join tokens")
@flag("--quiet", text="Only show the token", short="-q")
@flag("--rotate", text="Replace the token; the old one stops working")
@click.argument("role", metavar="(worker|manager)")
def join_token(role: str, quiet: bool | None, rotate: bool | None) -> None:
    """Show a join token."""
    if role not in ("worker", "manager"):
        raise InvalidArgument(f"unknown role {role}: use worker or manager")
    client = connect()
    if rotate:
        client.change("/swarm", query={f"rotate{role.capitalize()}Token": True})
        if not quiet:
            click.echo(f"Successfully rotated {role} join token.\n")
    if quiet:
        click.echo(client.get("/swarm")["JoinTokens"][role.capitalize()])
        return
    _print_join_command(client, client.get("/info")["Swarm"]["NodeID"], role)


@command("leave", "[OPTIONS]", "Leave the swarm")
@flag("--force", text="Leave even if this node is a manager or the swarm loses its quorum", short="-f")
def leave(force: bool | None) -> None:
    """Leave."""
    connect().post("/swarm/leave", None, {"force": bool(force)})
    click.echo("Node left the swarm.")


@command("unlock-key", "[OPTIONS]", "Show or rotate the unlock key")
@flag("--quiet", text="Only show the key", short="-q")
@flag("--rotate", text="Replace the key")
def unlock_key(quiet: bool | None, rotate: bool | None) -> None:
    """Show the unlock key."""
    client = connect()
    if rotate:
        found = client.get("/swarm")
        if not (found["Spec"].get("EncryptionConfig") or {}).get("AutoLockManagers"):
            raise ShoalError("cannot rotate because autolock is not turned on")
        client.change("/swarm", query={"rotateManagerUnlockKey": True})
        if not quiet:
            click.echo("Successfully rotated manager unlock key.\n")
    if not quiet:
        _print_unlock_key(client)
        return
    key = client.get("/swarm/unlockkey").get("UnlockKey", "")
    if not key:
        raise ShoalError("no unlock key is set")
    click.echo(key)


@command("update", "[OPTIONS]", "Update the swarm's settings")
@flags(*(_setting_flag(each) for each in SWARM.values() if each.flag))
@_AUTOLOCK
@_CERT_EXPIRY
@_HEARTBEAT
@_EXTERNAL_CA
@_MAX_SNAPSHOTS
@_SNAPSHOT_INTERVAL
@flag("--rotate-network-keys", text="Replace all nodes' keys for encrypted networks")
@_HISTORY
def update(**given: Any) -> None:
    """Update the swarm; without flags, show the help."""

    if all(value in (None, ()) for value in given.values()):
        click.echo(click.get_current_context().get_help())
        return
    client = connect()
    restarts = None
    is_about_standby = given[STANDBY.key] is not None or given[STANDBY_FAILOVER.key] is not None
    if is_about_standby:
        from shoal.cli.volumes import standby

        if given[STANDBY.key] is None and STANDBY_FAILOVER.of(SWARM.to_store(_change_spec({}, given)["Labels"])):
            # this outweighs an earlier --standby=false, and the copies outlast a later --standby-failover never
            given[STANDBY.key] = True
        restarts = standby.check_switch(client, _change_spec({}, given)["Labels"])
    query = {"rotateNetworkKeys": given["rotate_network_keys"] or None}
    found = client.change("/swarm", lambda spec: _change_spec(spec, given), query, always=True)
    was_locked = (found["Spec"].get("EncryptionConfig") or {}).get("AutoLockManagers")
    click.echo("Swarm updated.")
    if restarts is not None:
        standby.print_switch(client, restarts)
    if is_about_standby:
        standby.print_automatic_failover(client.get("/swarm")["Spec"].get("Labels") or {})
    if given["autolock"] and not was_locked:
        _print_unlock_key(client)
    if given["traefik_labels"]:
        _print_traefik_routes(client)
    if given["backup_keep"] is not None:
        _warn_of_shorter_retention(found["Spec"].get("Labels") or {}, given["backup_keep"])
    if given["api_port"]:
        _warn_of_closed_api_port(client)


def _warn_of_closed_api_port(client: Client) -> None:
    from shoal.model.status.checks import Check

    with suppress(RemoteError):
        report = client.get("/shoal/doctor")
        for each in report["Findings"]:
            if each["Check"] == Check.API_PORT:
                click.echo(f"warning: {report['Node']}: {each['Text']}: {each['Remedy']}", err=True)


def _warn_of_shorter_retention(earlier_labels: dict[str, str], text: str) -> None:
    from shoal.core.data.backups.retention import shortening_warnings

    if SWARM_REPOSITORY.is_set(earlier_labels):
        keep = SWARM_KEEP.of({SWARM_KEEP.label: text})
        for warning in shortening_warnings("the swarm", keep, SWARM_KEEP.of(earlier_labels)):
            click.echo(f"warning: {warning}", err=True)


def _print_traefik_routes(client: Client) -> None:
    """List what is now served, since only the user knows what Traefik's entry points kept private."""
    from shoal.core.routes.admission import plain_router_warnings

    services = client.get("/services", filter_query((f"label={HTTPS_TRAEFIK}=true",)))
    labels = {each["Spec"]["Name"]: each["Spec"]["Labels"] for each in services}
    for route in client.get("/shoal/routes"):
        if route["Service"] in labels:
            click.echo(f"Serving https://{route['Address']} from {route['Service']} ({access_of(route)})", err=True)
    for name, own in labels.items():
        for warning in plain_router_warnings(own):
            click.echo(f"warning: service {name}: {warning}", err=True)


_PASSPHRASE = flag("--passphrase-file", "file", "File whose first line encrypts the backup (default: the unlock key)")


def first_line(path: str | None, flag_name: str, *, allows_zeros: bool = False) -> str:
    if path is None:
        return ""
    origin = f"{flag_name} {path}"
    lines = decode_text(read_user_bytes(path, origin), origin, allows_zeros=allows_zeros).splitlines()
    if not lines or not lines[0]:
        raise InvalidArgument(f"{origin}: its first line is empty")
    return lines[0]


@command("listen", "PORT", "Move this manager to another port, once every node can reach that")
@click.argument("port")
def listen(port: str) -> None:
    """Move the manager."""
    if not (port.isascii() and port.isdecimal()) or len(port) > len("65535"):
        raise InvalidArgument(f'PORT "{port}" is invalid: use a number, such as 2377')
    connect().post("/shoal/swarm/listen", {"Port": int(port)})
    click.echo(f"This manager listens on port {int(port)}, and every node knows it.")


@command("backup", "[OPTIONS] FILE", "Save the swarm's state to an encrypted file")
@_PASSPHRASE
@click.argument("file")
def backup(file: str, passphrase_file: str | None) -> None:
    """Save a backup; the file only appears once it is complete."""
    body = json.dumps({"Passphrase": first_line(passphrase_file, "--passphrase-file")}).encode()
    headers = {"Content-Type": "application/json"}
    try:
        with connect().stream("POST", "/shoal/swarm/backup", None, body, headers) as response:
            write_stream(Path(file), iter(lambda: response.read(CHUNK_BYTES), b""))
    except OSError as error:
        raise InvalidArgument(f"{file}: {error.strerror or error}") from error
    click.echo(f"The swarm's state is in {file}. Keep it safe: with its passphrase, it gives control of the swarm.")


def _read_backup(file: str, has_unlock_key: bool, given: Mapping[str, Any]) -> tuple[str, bytes]:
    """Return the passphrase and the content of a backup file."""
    if given["snapshot"]:
        raise InvalidArgument("--snapshot needs --repository")
    if has_unlock_key:
        secret = _prompt_for_key()
    else:
        # a backup is sealed with zeros if its passphrase was in UTF-16, and was read in a code page
        secret = first_line(given["passphrase_file"], "--passphrase-file", allows_zeros=True)
    if not secret:
        raise InvalidArgument("use --passphrase-file, or --unlock-key for a backup made without a passphrase")
    try:
        return secret, Path(file).read_bytes()
    except OSError as error:
        raise InvalidArgument(f"{file}: {error.strerror}") from error


@command("restore", "[OPTIONS] FILE", "Create a swarm from a backup, with this node as its manager")
@flag("--advertise-addr", "string", "Address advertised to other nodes (default: that of the backup)")
@flag("--listen-addr", "node-addr", "Address to listen on (default: that of the backup)", parse=parse_node_address)
@flag("--passphrase-file", "file", "File whose first line decrypts the backup")
@flag("--rehearsal", text="Make a copy that runs no backups, scheduled jobs, certificate orders or notifications")
@flag("--repository", text="FILE is the secret that describes a repository of backups: fetch the backup from there")
@flag("--snapshot", "string", "With --repository, the id of the snapshot (default: the newest)")
@flag("--unlock-key", text="Decrypt the backup with the unlock key, read from the terminal or standard input")
@click.argument("file")
def restore(file: str, unlock_key: bool | None, **given: Any) -> None:
    """Restore a swarm."""
    repository_file = b""
    if given["repository"]:
        if sys.platform != "linux":
            raise ShoalError("--repository needs Linux: run this command on the host that is being restored")
        from shoal.cli.backups.saved_state import fetch_state

        earlier_password = first_line(given["passphrase_file"], "--passphrase-file")
        secret, content, repository_file = fetch_state(file, given["snapshot"] or "", earlier_password)
    else:
        secret, content = _read_backup(file, bool(unlock_key), given)
    options = {
        "Passphrase": secret,
        "AdvertiseAddr": given["advertise_addr"] or "",
        "ListenAddr": given["listen_addr"] or "",
        "RepositoryBytes": len(repository_file),
        "Rehearsal": bool(given["rehearsal"]),
    }
    header = base64.b64encode(json.dumps(options).encode()).decode()
    headers = {"X-Shoal-Restore": header, "Content-Type": "application/octet-stream"}
    with connect().stream("POST", "/shoal/swarm/restore", None, repository_file + content, headers) as response:
        node_id = json.loads(response.read())
    click.echo(f"Swarm restored: current node ({node_id}) is its only manager.")
    if given["rehearsal"]:
        click.echo("This is a rehearsal: it never writes to a repository.")
    elif connect().get("/shoal/backups"):
        click.echo(
            "Scheduled backups are on hold until you make one with shoal volume backup. Restore the volumes first."
        )


def _prompt_for_key() -> str:
    if sys.stdin.isatty():
        return str(click.prompt("Enter unlock key", hide_input=True, prompt_suffix=": ")).strip()
    return sys.stdin.readline().strip()


@command("unlock", "", "Unlock a locked manager")
def unlock() -> None:
    """Unlock a manager with the key read from the terminal or standard input."""
    client = connect()
    state = client.get("/info")["Swarm"]["LocalNodeState"]
    if state == "inactive":
        raise ShoalError("Error: This node is not part of a swarm")
    if state != "locked":
        raise ShoalError("Error: swarm is not locked")
    client.post("/swarm/unlock", {"UnlockKey": _prompt_for_key()})


def _authorities(text: str) -> tuple[str, ...]:
    known = ("nodes", "tokens", "routes")
    if text not in (*known, "all"):
        raise ValueError("use nodes, tokens, routes or all")
    return known if text == "all" else (text,)


@command("ca", "[OPTIONS]", "Show or rotate the swarm's root certificate")
@flag(
    "--authority", "string", "Whose root to replace: nodes, tokens, routes or all", parse=_authorities, default="nodes"
)
@flag("--ca-cert", "pem-file", "New root certificate")
@flag("--ca-key", "pem-file", "Key of the new root certificate")
@_CERT_EXPIRY
@flag("--detach", text="Don't wait for all nodes to switch", short="-d")
@_EXTERNAL_CA
@flag("--quiet", text="Suppress progress output", short="-q")
@flag("--rotate", text="Replace the root certificate")
def ca(**given: Any) -> None:
    """Show or rotate the root."""
    client = connect()
    found = client.get("/swarm")
    if not given["rotate"]:
        for name in ("authority", "ca_cert", "ca_key", "cert_expiry", "external_ca", "detach", "quiet"):
            if given[name]:
                raise InvalidArgument(
                    f"`--{name.replace('_', '-')}` flag requires the `--rotate` flag to update the CA"
                )
        click.echo(found["TLSInfo"]["TrustRoot"], nl=False)
        return
    if given["external_ca"] and not given["ca_cert"]:
        raise InvalidArgument(
            "rotating to an external CA requires the `--ca-cert` flag to specify the external CA's cert"
        )
    if given["ca_cert"] and not (given["ca_key"] or given["external_ca"]):
        raise InvalidArgument("the --ca-cert flag requires that a --ca-key flag and/or --external-ca flag be provided")
    chosen = given["authority"] or ("nodes",)
    if "nodes" not in chosen and any(given[name] for name in ("ca_cert", "ca_key", "cert_expiry")):
        raise InvalidArgument("--ca-cert, --ca-key and --cert-expiry are for the root of nodes: omit --authority")
    # a file that can't be read must not cost the tokens
    _with_new_root(found["Spec"], given)
    _rotate_other_authorities(client, chosen)
    if "nodes" not in chosen:
        return
    client.change("/swarm", lambda spec: _with_new_root(spec, given), always=True)
    if given["detach"]:
        return
    _wait_for_rotation(client)
    if not given["quiet"]:
        click.echo(client.get("/swarm")["TLSInfo"]["TrustRoot"], nl=False)


def _rotate_other_authorities(client: Client, chosen: tuple[str, ...]) -> None:
    if "tokens" in chosen:
        done = client.post("/shoal/authorities/tokens/rotate")
        replaced = f"Replaced the authority of tokens. Revoked: {', '.join(done['Revoked']) or 'none'}."
        click.echo(replaced if done["Replaced"] else "This swarm has never had a token.", err=True)
    if "routes" in chosen:
        done = client.post("/shoal/authorities/routes/rotate")
        replaced = "Replaced the authority of routes. Their certificates are being renewed."
        click.echo(replaced if done["Replaced"] else "This swarm has never had a route.", err=True)


def _wait_for_rotation(client: Client) -> None:
    shown: set[str] = set()
    while client.get("/swarm")["RootRotationInProgress"]:
        down = {node["ID"] for node in client.get("/nodes") if node["Status"]["State"] == "down"}
        if down - shown:
            shown |= down
            for each in (client.find("/shoal/status") or {}).get("Alerts", ()):
                if each["Kind"] == "rotation":
                    click.echo(f"Warning: {each['Text']} -> {each['Remedy']}", err=True)
        time.sleep(ROTATION_POLL_SECONDS)


def _read(path: str, flag_name: str) -> str:
    return read_user_text(path, f"{flag_name} {path}")


def _with_new_root(spec: dict[str, Any], given: dict[str, Any]) -> dict[str, Any]:
    _change_spec(spec, given)
    config = spec.setdefault("CAConfig", {})
    if given["ca_cert"]:
        config["SigningCACert"] = _read(given["ca_cert"], "--ca-cert")
        config["SigningCAKey"] = _read(given["ca_key"], "--ca-key") if given["ca_key"] else ""
        config["ExternalCAs"] = [
            authority | {"CACert": config["SigningCACert"]} for authority in given["external_ca"] or ()
        ]
    else:
        config["ForceRotate"] = config.get("ForceRotate", 0) + 1
    return spec
