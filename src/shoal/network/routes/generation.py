"""One process of HAProxy, and the files from which its supervisor would start it again. Blocking.

A change goes into the files first. The process's state is cached, and read again whenever its pid changes. So a
daemon can adopt a running process, and repairs a change that a crash has interrupted.
"""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Collection, Mapping
from pathlib import Path

import msgspec

from shoal.lib.files import make_private_directory, write_atomically
from shoal.model.base import Struct, replace
from shoal.model.routes import GatewayState, RouteTraffic
from shoal.network.routes import commands, configuration, layout, processes
from shoal.network.routes.admin_socket import AdminSocket, CommandRefused, connected
from shoal.network.routes.commands import Command
from shoal.network.routes.configuration import ODD_TABLE, STREAMS_TABLE, TIMED_TABLE
from shoal.network.routes.layout import NOTES_MAP, ROUTES_MAP, Layout, Slots
from shoal.network.routes.supervisor import CHROOT_DIRECTORY, CONFIGURATION_FILES
from shoal.network.routes.traffic import (
    backends_of,
    entries_by_backend,
    rows_by_backend,
    timings_by_backend,
    traffic_of,
)

RECORD_FILE = "generation.json"
FIRST_CHECK_SECONDS = 0.2


class GenerationRecord(Struct):
    """`build`: differs if the program or the fixed part of its configuration does. `retired_at`: see `retire`."""

    build: str
    slots: Slots
    retired_at_seconds: float = 0.0


class Generation:
    """Methods that talk to the process raise OSError.

    Attributes:
        refusals: why HAProxy rejects a certificate, by the digest of its bundle. Shared by all generations.
    """

    def __init__(self, directory: Path, record: GenerationRecord, refusals: dict[str, str]) -> None:
        self.directory = directory
        self.record = record
        self.reached_connection_limit = 0
        self._refusals = refusals
        self._written: dict[str, str] = {}
        self._pid = ""
        self._actual = Layout()
        self._listed: set[str] = set()
        # a process that an earlier version has started lacks the maps that were added since
        self._missing_maps: set[str] = set()

    @classmethod
    def found_in(cls, directory: Path, refusals: dict[str, str]) -> Generation | None:
        """Return the generation that an earlier daemon has left, None if it is incomplete."""
        try:
            record = msgspec.json.decode((directory / RECORD_FILE).read_bytes(), type=GenerationRecord)
        except (OSError, msgspec.DecodeError):
            return None
        # without that pool, it can't run the steps that guard routes
        return cls(directory, record, refusals) if record.slots.filters is not None else None

    def write_fixed_files(self, fixed_part: str, default_bundle: str) -> None:
        for name in (CHROOT_DIRECTORY, layout.CERTIFICATE_DIRECTORY):
            make_private_directory(self.directory / name)
        self._write(
            {
                CONFIGURATION_FILES[0]: fixed_part,
                configuration.SCRIPT_FILE: configuration.SCRIPT,
                configuration.RETIRED_MAP: "",
                layout.DEFAULT_CERTIFICATE: default_bundle,
            }
        )

    def write_files(self, state: GatewayState, keys: Collection[str]) -> Layout:
        """Assign slots to the routes with these keys, while slots last, and write their layout."""
        self.record = replace(self.record, slots=layout.assigned(self.record.slots, keys, layout.filtered_keys(state)))
        wanted = self._without_refused(layout.lay_out(state, self.record.slots))
        certificates = {layout.certificate_file(host): bundle for host, bundle in wanted.certificates.items()}
        # whatever a file names is written before it
        self._write(
            {
                RECORD_FILE: msgspec.json.encode(self.record).decode(),
                **certificates,
                configuration.CERTIFICATE_LIST: layout.render_certificate_list(wanted.certificates),
                CONFIGURATION_FILES[1]: layout.render_backends(wanted, self.record.slots),
                **{name: layout.render_map(entries) for name, entries in wanted.maps.items()},
            }
        )
        for path in (self.directory / layout.CERTIFICATE_DIRECTORY).iterdir():
            name = f"{layout.CERTIFICATE_DIRECTORY}/{path.name}"
            if name not in certificates and name != layout.DEFAULT_CERTIFICATE:
                path.unlink()
                self._written.pop(name, None)
        return wanted

    def _without_refused(self, wanted: Layout) -> Layout:
        digests = {host: each for host, each in wanted.maps[NOTES_MAP].items() if each not in self._refusals}
        certificates = {host: wanted.certificates[host] for host in digests}
        return replace(wanted, certificates=certificates, maps=wanted.maps | {NOTES_MAP: digests})

    def _write(self, files: Mapping[str, str]) -> None:
        for name, text in files.items():
            if self._written.get(name) != text:
                write_atomically(self.directory / name, text.encode(), sync=False)
                self._written[name] = text

    def apply(self, state: GatewayState, keys: Collection[str]) -> None:
        """Serve the routes with these keys. On return, no new request goes to any other task."""
        wanted = self.write_files(state, keys)
        with connected(self.directory) as admin:
            pid = admin.facts()["Pid"]
            is_unknown = pid != self._pid
            if is_unknown:
                self._read(admin)
            # if a command fails, the process's state must be read again
            self._pid = ""
            skipped = {name: self._actual.maps[name] for name in self._missing_maps}
            for command in commands.commands_between(self._actual, replace(wanted, maps=wanted.maps | skipped)):
                admin.run(command)
            if is_unknown or not wanted.servers.keys() <= self._actual.servers.keys():
                _trust_unchecked_servers(admin)
            if not self._update_certificates(admin, wanted):
                wanted = self.write_files(state, keys)
            lingering = {
                name: replace(server, is_enabled=False)
                for name, server in self._actual.servers.items()
                if name not in wanted.servers
            }
            self._actual = replace(wanted, servers=wanted.servers | lingering, certificates={})
            self._delete_servers(admin)
            self._pid = pid

    def _read(self, admin: AdminSocket) -> None:
        replies = {name: admin.request(f"show map {name}") for name in layout.MAPS}
        self._missing_maps = {name for name, reply in replies.items() if reply.startswith("Unknown map")}
        maps = {name: {} if name in self._missing_maps else commands.parse_map(replies[name]) for name in replies}
        self._actual = Layout(maps=maps, servers=commands.parse_servers(admin.request("show servers state")))
        self._listed = commands.parse_listed_hosts(admin.request(f"show ssl crt-list {configuration.CERTIFICATE_LIST}"))
        if self.record.retired_at_seconds:
            _stop_accepting(admin)

    def _update_certificates(self, admin: AdminSocket, wanted: Layout) -> bool:
        """Return whether HAProxy has accepted all. A name keeps its certificate if the next one is refused."""
        all_accepted = True
        actual, digests = self._actual.maps[NOTES_MAP], dict(wanted.maps[NOTES_MAP])
        for host, bundle in wanted.certificates.items():
            if host in self._listed and actual.get(host) == digests[host]:
                continue
            try:
                if not layout.is_bundle(bundle):
                    raise CommandRefused("it is not in PEM format")
                for command in commands.certificate_commands(host, bundle, is_listed=host in self._listed):
                    admin.run(command)
                self._listed.add(host)
            except CommandRefused as error:
                admin.request(f"abort ssl cert {layout.certificate_file(host)}")
                self._refusals[digests.pop(host)] = str(error)
                all_accepted = False
        for host in self._listed - wanted.certificates.keys() if all_accepted else ():
            for command in commands.certificate_removal(host):
                admin.run(command)
            self._listed.discard(host)
        for command in (
            *commands.set_entries(NOTES_MAP, actual, digests),
            *commands.remove_entries(NOTES_MAP, actual, digests),
        ):
            admin.run(command)
        return all_accepted

    def _delete_servers(self, admin: AdminSocket) -> None:
        servers = dict(self._actual.servers)
        for name in [name for name, server in servers.items() if not server.is_enabled]:
            with contextlib.suppress(CommandRefused):
                admin.run(commands.deletion_of(name))
                del servers[name]
        self._actual = replace(self._actual, servers=servers)

    def end_streams(self, service_ids: Collection[str]) -> None:
        """End the event streams of these services' stopping tasks, once a task has no other response left."""
        options, routes = self._actual.maps.get(layout.OPTIONS_MAP, {}), self._actual.maps.get(ROUTES_MAP, {})
        values = [value for value in routes.values() if value.split(":")[3] in service_ids]
        backends = [backend for value in values for backend in backends_of(value, options)]
        with connected(self.directory) as admin:
            # in this order, a stream that ends in between can't make another response pass for one
            rows = rows_by_backend(admin.request(f"show stat {backend} 4 -1") for backend in backends)
            streams = entries_by_backend(admin.request(f"show table {STREAMS_TABLE}"))
            for name, row in ((f"{backend}/{row['svname']}", row) for backend in rows for row in rows[backend]):
                is_stopping = name in self._actual.servers and not self._actual.servers[name].is_enabled
                if is_stopping and name in streams and int(streams[name]["conn_cur"]) >= int(row["scur"]):
                    admin.request(f"shutdown sessions server {name}")

    def is_up_to_date(self) -> bool:
        """Whether the process is the one that has got the last change. Deletes servers that have become unused."""
        with connected(self.directory) as admin:
            facts = admin.facts()
            limit = int(facts["Maxconn"])
            self.reached_connection_limit = limit if int(facts["CurrConns"]) >= limit else 0
            if facts["Pid"] != self._pid:
                return False
            self._delete_servers(admin)
        return True

    def retire(self, now_seconds: float) -> None:
        """Leave new connections to another generation. This one serves those that it has, and still gets changes."""
        self.record = replace(self.record, retired_at_seconds=now_seconds)
        self._write({RECORD_FILE: msgspec.json.encode(self.record).decode()})
        with connected(self.directory) as admin:
            _stop_accepting(admin)

    def facts(self) -> dict[str, str]:
        with connected(self.directory) as admin:
            return admin.facts()

    def traffic(self, service_ids: Collection[str] | None) -> list[RouteTraffic]:
        """Return the traffic of some services' routes; None: of all."""
        with connected(self.directory) as admin:
            routes = (
                self._actual.maps[ROUTES_MAP]
                if self._pid
                else commands.parse_map(admin.request(f"show map {ROUTES_MAP}"))
            )
            options = self._actual.maps.get(layout.OPTIONS_MAP, {})
            if service_ids is None:
                replies = [admin.request("show stat -1 6 -1")]
            else:
                routes = {key: value for key, value in routes.items() if value.split(":")[3] in service_ids}
                backends = (each for value in routes.values() for each in backends_of(value, options))
                replies = [admin.request(f"show stat {backend} 6 -1") for backend in backends]
            counted = {
                key: admin.request(f"show table {layout.COUNTED_TABLE} key {value.partition(':')[0]}")
                for key, value in routes.items()
                if layout.HAS_IGNORED in value.split(":")[1]
            }
            timings = timings_by_backend(admin.request(f"show table {TIMED_TABLE}")) if service_ids is None else {}
            odd = entries_by_backend(admin.request(f"show table {ODD_TABLE}")) if service_ids is None else {}
        rows = rows_by_backend(replies)
        return [traffic_of(key, value, rows, counted.get(key), options, timings, odd) for key, value in routes.items()]

    def remove(self) -> None:
        """End the processes, and delete the files."""
        processes.end(self.directory)
        shutil.rmtree(self.directory, ignore_errors=True)


def _trust_unchecked_servers(admin: AdminSocket) -> None:
    """Wait for the first check of each new server, and let those count as up that don't get one.

    HAProxy looks once, just after a server was added, whether to check it. If the commands that enable it are late, it
    looks again only after a whole interval. Requests that such a task refuses are tried again.
    """
    deadline = time.monotonic() + FIRST_CHECK_SECONDS
    while (unchecked := commands.parse_unchecked(admin.request("show servers state"))) and time.monotonic() < deadline:
        time.sleep(FIRST_CHECK_SECONDS / 20)
    for name in unchecked:
        admin.run(Command(text=f"set server {name} health up"))


def _stop_accepting(admin: AdminSocket) -> None:
    # it may have been done before
    admin.request("disable frontend gateway")
    admin.run(Command(text=f"add map {configuration.RETIRED_MAP} yes 1"))
