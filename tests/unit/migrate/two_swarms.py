"""Docker's and Shoal's API on one node, as far as a switch uses them, in simulated time."""

from __future__ import annotations

import copy
import itertools

from shoal.lib.clock import ManualClock

NODE = "n"
CRASH_SECONDS = 1.0


class Swarm:
    """`faults`: by service, `crashes` or `rejected`. `awaiting`: the services that aren't started. Ids are names."""

    def __init__(self, clock: ManualClock) -> None:
        self.specs: dict[str, dict] = {}
        self.faults: dict[str, str] = {}
        self.volumes: set[str] = set()
        self.awaiting: set[str] = set()
        self._clock = clock
        self._generations = itertools.count()
        self._generation_of: dict[str, int] = {}

    def run(self, spec: dict) -> None:
        """Create or update a service. Only a service without replicas loses its tasks."""
        name = spec["Name"]
        self.specs[name] = copy.deepcopy(spec)
        if name not in self._generation_of or not self.replicas(name):
            self._generation_of[name] = next(self._generations)

    def replicas(self, name: str) -> int:
        return self.specs[name]["Mode"]["Replicated"]["Replicas"] if name in self.specs else 0

    def scale(self, name: str, replicas: int) -> None:
        self.run({**self.specs[name], "Mode": {"Replicated": {"Replicas": replicas}}})

    def tasks(self, name: str) -> list[dict]:
        fault = self.faults.get(name)
        attempt = int(self._clock.monotonic() / CRASH_SECONDS) if fault == "crashes" else 0
        running = {"State": "running", "ContainerStatus": {"ContainerID": "c"}}
        status = {"State": "rejected", "Err": "no such image"} if fault == "rejected" else running
        return [
            {
                "ID": f"{name}.{slot}.{self._generation_of[name]}.{attempt}",
                "ServiceID": name,
                "Slot": slot,
                "NodeID": NODE,
                "CreatedAt": "",
                "DesiredState": "ready" if name in self.awaiting else "running",
                "Status": {"State": "pending"} if name in self.awaiting else status,
            }
            for slot in range(1, self.replicas(name) + 1)
        ]

    def change(self, path: str, edit) -> None:
        self.run(edit(self.get(path)["Spec"]))

    def engine(self) -> dict:
        return {"Services": [name for name in self.specs if self.tasks(name)], "Volumes": sorted(self.volumes)}

    def get(self, path: str, query: dict | None = None):
        filters = (query or {}).get("filters", {})
        match path.split("/")[1:]:
            case ["nodes"]:
                return [{"ID": NODE}]
            case ["tasks"]:
                return [task for name in filters.get("service", self.specs) for task in self.tasks(name)]
            case ["services"]:
                return [self.get(f"/services/{name}") for name in self.specs]
            case ["services", name]:
                return {"ID": name, "Spec": copy.deepcopy(self.specs[name])}
        raise NotImplementedError(path)


class Docker(Swarm):
    """It has one config at most: the journal."""

    journal: dict | None = None

    def get(self, path: str, query: dict | None = None):
        if path == "/configs":
            return [{"Spec": self.journal}] if self.journal else []
        return super().get(path, query)

    def find(self, _path: str) -> dict | None:
        return self.journal

    def post(self, _path: str, body: dict) -> None:
        self.journal = body

    def delete(self, _path: str) -> None:
        self.journal = None

    def change(self, path: str, edit) -> None:
        if path.startswith("/configs/"):
            self.journal = edit(self.journal)
        else:
            super().change(path, edit)


class Shoal(Swarm):
    """`gate`: the state of the group's ports; empty while they are open."""

    def __init__(self, clock: ManualClock, docker: Docker) -> None:
        super().__init__(clock)
        self.gate = ""
        self._docker = docker

    def get(self, path: str, query: dict | None = None):
        match path.split("/")[1:]:
            case ["secrets" | "configs"]:
                return []
            case ["shoal", "nodes", _, "engines"]:
                return {"Docker": self._docker.engine(), "Shoal": self.engine()}
            case ["shoal", "services", name, "preparation"]:
                return {
                    "Preparing": 0,
                    "Prepared": self.replicas(name),
                    "Errors": [],
                    "AwaitsStart": name in self.awaiting,
                }
            case ["shoal", "services", name, "verdict"]:
                return {"Condition": "crashing" if name in self.faults else "passed", "Text": "the leader's reason"}
        return super().get(path, query)

    def post(self, path: str, body: dict | None = None, headers: dict | None = None) -> None:
        match path.split("/")[2:]:
            case ["nodes", _, "ports"]:
                self.gate = next(iter(body), "")
            case ["nodes", _, "volumes", name, verb]:
                source, target = (self._docker, self) if verb == "take" else (self, self._docker)
                source.volumes.remove(name)
                target.volumes.add(name)
            case ["services", "adopt"]:
                self.run(body["Spec"])
                if body["AwaitStart"]:
                    self.awaiting.add(body["Spec"]["Name"])
            case ["services", name, "start"]:
                self.awaiting.discard(name)
            case _:
                raise NotImplementedError(path)

    def delete(self, path: str) -> None:
        name = path.removeprefix("/services/")
        del self.specs[name], self._generation_of[name]
        self.awaiting.discard(name)
