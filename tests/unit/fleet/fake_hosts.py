"""Hosts in memory for `shoal fleet`: what their shells and their daemons answer."""

from __future__ import annotations

import re
import shlex

from shoal.cli.fleet.packages import INSTALL
from shoal.cli.fleet.rebooting import BOOT_ID
from shoal.cli.fleet.remote import Remote
from shoal.cli.fleet.survey import SURVEY
from shoal.cli.fleet.upgrading import BACK_UP
from shoal.client.connection import Client, DaemonUnreachable, RemoteError
from shoal.client.login_shell import OUTPUT_MARK
from shoal.core.fleet.hosts import NOTES, Target
from shoal.errors import ShoalError
from shoal.model.actions import FEATURE_LEVEL

# after a start, a daemon answers, then connects, and then its node is ready
ANSWER_SECONDS, CONNECT_SECONDS, READY_SECONDS, BOOT_SECONDS = 2, 4, 6, 20


class Fleet:
    """Also stands in for the module `time`.

    `events`: what was done to hosts, in order. `times`: when. `after`: what follows from an event.
    `answers`: of all daemons by path, as a value, a function or an error; None is 404.
    """

    def __init__(self):
        self.now, self.hosts, self.events, self.times, self.after = 1000.0, {}, [], {}, {}
        self.spec, self.is_locked = {"Dispatcher": {"HeartbeatPeriod": 5}, "Labels": {}}, False
        self.monotonic, self.sleep = lambda: self.now, self._advance
        self.answers = {
            "/_ping": "OK",
            "/services": [],
            "/tasks": [],
            "/swarm/unlockkey": {"UnlockKey": "key"},
            "/networks/ingress": {"Options": {"encrypted": ""}},
            "/shoal/status": {"Alerts": [], "Risks": [], "Unknown": []},
            "/shoal/members": [],
            "/shoal/host-failures": [],
            "/shoal/doctor": {"Findings": []},
            "/shoal/swarm/levels": {"Known": FEATURE_LEVEL, "Stored": 1},
        }

    def _advance(self, seconds):
        self.now += seconds

    def add(self, name, role="", version="1"):
        self.hosts[name] = FakeHost(self, name, role, version)
        return self.hosts[name]

    @property
    def remotes(self):
        return list(self.hosts.values())

    def note(self, event):
        self.events.append(event)
        self.times[event] = self.now
        self.after.pop(event, lambda: None)()


class FakeHost(Remote):
    """`role`: empty outside the swarm. `failing`: by a part of a command, what it says instead of working."""

    def __init__(self, fleet, name, role, version):
        super().__init__(Target(host=name), "unused")
        self.fleet, self.spec, self.version = fleet, {"Role": role, "Labels": {}}, version
        self.address = self.known_address = f"10.0.0.{len(fleet.hosts) + 1}"
        self.files, self.kept, self.failing = {BOOT_ID: "first"}, {version}, {}
        self.started_at, self.is_locked, self.is_off = 0.0, False, False
        self.errors, self.inputs, self.more_survey = {}, [], ""
        self.shoal = FakeDaemon(self)

    def has_run_for(self, seconds):
        return not self.is_off and self.fleet.now >= self.started_at + seconds

    def is_connected(self):
        has_moved = any(each.address != each.known_address for each in self.fleet.remotes)
        return self.has_run_for(CONNECT_SECONDS) and not (self.is_locked or has_moved)

    def close(self):
        pass

    def is_behind_proxy(self):
        return True

    def retire_users_connection(self):
        self.fleet.note(f"new logins to {self.name}")

    def dialed_host(self):
        return self.address

    def _restart(self, event, seconds=0):
        if self.spec["Role"] and self.is_connected():
            others = (each for each in self.fleet.remotes if each is not self)
            assert all(each.has_run_for(READY_SECONDS) and not each.is_locked for each in others), "two are away"
        self.started_at = self.fleet.now + seconds
        self.is_locked = self.fleet.is_locked and self.spec["Role"] == "manager"
        self.fleet.note(event)

    def _run(self, command, content, timeout_seconds, **_):
        if not self.has_run_for(0):
            raise ShoalError(f"{self.name}: no route to host")
        script = re.sub(r"\\(\d{3})", lambda match: chr(int(match[1], 8)), command[-1].split("'")[-2])
        marking, _, line = script.partition("exec ")
        command = [*command[:-1], line]
        for part, text in self.errors.items():
            if part in " ".join(command):
                raise ShoalError(text)
        if content and isinstance(content, bytes):
            self.inputs.append(content.decode())
        said = next((text for part, text in self.failing.items() if part in command[-1]), None)
        output = said or self._output(shlex.split(line.removeprefix("sudo -n")), content) or ""
        return f"Welcome\n{OUTPUT_MARK if marking else ''}{output}".encode()

    def _output(self, words, content):
        match words:
            case ["shoal", "--version"]:
                return f"Shoal version {self.version}"
            case ["rm", "-f", path]:
                self.files.pop(path, None)
            case [_, _, script, *_] if script == SURVEY:
                return self._survey()
            case [_, _, script] if script == BACK_UP:
                self.fleet.note("backup")
                return f"encrypted with {content.decode()}"
            case [_, _, script, _, "deb", version, checksum, *_] if script == INSTALL.read_text():
                assert (version in self.kept) if checksum == "kept" else content.read()
                self.version, self.shoal.is_broken = version, False
                self.kept.add(version)
                self._restart(f"install {version} on {self.name}")
            case [_, _, script, *_] if "systemctl reboot" in script:
                self.files[BOOT_ID] = str(self.fleet.now)
                self._restart(f"reboot {self.name}", BOOT_SECONDS)
                raise ShoalError("the connection has ended")
            case [_, _, _, _, folder, name] if folder == NOTES:
                self.files[f"{folder}/{name}"] = content.decode().strip()
            case [_, _, _, _, path]:
                return f"a greeting\n{self.files.get(path, '')}\n"
        return ""

    def _survey(self):
        lines = [f"hostname {self.name}", "architecture amd64", "installer apt-get", "systemd", self.more_survey]
        lines += [f"{note} {self.files.get(f'{NOTES}/{note}', '')}" for note in ("pending", "previous", "firewall")]
        if self.version:
            lines += ["shoal", "python 3.11", f"package {self.version}", *(f"kept {each}.deb" for each in self.kept)]
        return "\n".join(lines)

    def node(self):
        state = "ready" if self.has_run_for(READY_SECONDS) and not self.is_locked else "down"
        node = {
            "ID": self.name,
            "Version": {"Index": 1},
            "Spec": self.spec,
            "Status": {"State": state, "Addr": self.known_address},
        }
        if self.spec["Role"] == "manager":
            node["ManagerStatus"] = {"Leader": self is self.fleet.remotes[0], "Addr": f"{self.known_address}:2377"}
        return node | {"Description": {"Hostname": self.name}}


class FakeDaemon(Client):
    """`requests`: the query and the body that each path has last got."""

    def __init__(self, host):
        super().__init__("unix:///nonexistent")
        self._on, self._fleet, self.is_broken, self.requests = host, host.fleet, False, {}

    def _call(self, method, path, query, body, headers):
        if self.is_broken or not (self._on.version and self._on.has_run_for(ANSWER_SECONDS)):
            raise DaemonUnreachable(f"shoald on {self._on.name} doesn't answer")
        is_local = path in ("/_ping", "/info", "/swarm/unlock", "/shoal/swarm/session")
        if self._on.is_locked and not is_local:
            raise RemoteError("it is locked", 503)
        self.requests[path] = query, body
        if path in self._fleet.answers:
            answer = self._fleet.answers[path]
            answer = answer() if callable(answer) else answer
        else:
            words = path.split("/")[1:]
            answer = self._read(words) if method == "GET" else self._write(words, body)
        if answer is None or isinstance(answer, Exception):
            raise answer or RemoteError("page not found", 404)
        return answer

    def _read(self, words):
        host, nodes = self._on, [each.node() for each in self._fleet.remotes if each.spec["Role"]]
        match words:
            case ["info"] if host.is_locked or not host.spec["Role"]:
                return {"Swarm": {"LocalNodeState": "locked" if host.is_locked else "inactive"}}
            case ["info"]:
                managers = [
                    {"NodeID": each["ID"], **each["ManagerStatus"]} for each in nodes if "ManagerStatus" in each
                ]
                own = {"LocalNodeState": "active", "NodeID": host.name, "NodeAddr": host.known_address}
                return {"Swarm": own | {"ControlAvailable": host.spec["Role"] == "manager", "RemoteManagers": managers}}
            case ["shoal", "swarm", "session"]:
                return {"Connected": host.is_connected()}
            case ["nodes" | "swarm", *_] if host.spec["Role"] != "manager":
                return RemoteError("this node is not a manager", 400)
            case ["nodes"]:
                return nodes
            case ["nodes", name]:
                return self._fleet.hosts[name].node()
            case ["swarm"]:
                tokens = {"Manager": "manager", "Worker": "worker"}
                return {"Spec": self._fleet.spec, "Version": {"Index": 1}, "DataPathPort": 4789, "JoinTokens": tokens}
        return None

    def _write(self, words, body):
        host, fleet = self._on, self._fleet
        match words:
            case ["swarm", "init" | "join" as verb]:
                host.spec["Role"], host.started_at = body.get("JoinToken", "manager"), fleet.now - ANSWER_SECONDS
                fleet.spec |= body.get("Spec", {})
                fleet.note(f"{verb} {host.name} as {host.spec['Role']}")
            case ["swarm", "leave"]:
                host.spec["Role"] = ""
            case ["swarm", "unlock"]:
                assert (host.is_locked, body) == (True, {"UnlockKey": "key"})
                host.is_locked = False
            case ["shoal", "nodes", _, "prepare-restart"]:
                return {"WaitsFor": ""}
            case ["shoal", "swarm", "addresses"]:
                for name, address in body["Addresses"].items():
                    fleet.hosts[name].known_address = address
            case ["nodes", name, "update"]:
                fleet.hosts[name].spec = body
                fleet.note(f"update {name} as {body['Role']}")
            case ["nodes", name]:
                fleet.hosts[name].spec["Role"] = ""
                fleet.note(f"remove {name}")
            case _:
                return None
        return {}
