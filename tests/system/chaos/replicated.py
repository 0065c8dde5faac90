"""The drill of the replicated shop: one host at a time fails, and the witness only knows the floating address.

Each fault lasts until pages and writes are answered again without that host. Rows are counted after it has healed.
"""

from __future__ import annotations

import itertools
import json
import random
import shlex
import time
from collections.abc import Callable, Sequence

from tests.system.chaos.faults import Faults
from tests.system.chaos.result import Result
from tests.system.chaos.sickness import TRIALS, Sickness
from tests.system.chaos.stage import Stage
from tests.system.chaos.steps.opening import IMAGES
from tests.system.chaos.witness.evidence import Evidence, Request
from tests.system.chaos.witness.rules import SICKNESS_RULES
from tests.system.chaos.witness.visitor import AUTHORITY, PATIENCE_SECONDS, read_news
from tests.system.debian_images import SEARCH_PATH, SETTINGS
from tests.system.members.patroni_image import OLD_SHOP, cluster_filesystem

DEPLOY = "shoal stack deploy --wait -c compose.yaml -c compose.cluster.yaml -c compose.replicated.yaml shop"
# what begins and what ends each
FAULTS = {
    "power": ("shoal lab kill {node}", "shoal lab start {node}"),
    "unflushed": ("shoal lab kill --unflushed {node}", "shoal lab start {node}"),
    "partition": ("shoal lab partition {node}", "shoal lab heal"),
    "freeze": ("shoal lab freeze {node}", "shoal lab thaw {node}"),
    "kill": ("shoal lab kill --daemon {node}", "shoal lab start {node}"),
    "lose_disk": ("shoal lab kill {node}", "replace_host {node} {other}"),
}
PLANNED = {
    "drain": ("shoal node drain --wait {node}", "docker node update --availability active {node}"),
    "update": ("shoal service update -q --force shop_postgres", "shoal service update -q --force shop_etcd"),
    "back_up": ("shoal volume backup shop_postgres-1", "shoal volume rehearse shop_postgres-1"),
}
# These end by themselves. "sick" and "link" are any such faults of `faults.py`.
SICKNESSES = ("sick", "link", *TRIALS)
REPLICATED_STEPS = (*FAULTS, *PLANNED, *SICKNESSES)
REQUESTS_IN_A_ROW = 24
MAX_ELECTIONS = 8


def prepare_shop(do: Callable[[str], str]) -> None:
    """Provide the images, the secrets and the address."""
    do(f"cp -r {OLD_SHOP}/. .")
    do(f"docker import {cluster_filesystem()} debian && docker create --name base debian true")
    for image in (*IMAGES, "shop-cluster:17"):
        changes = shlex.join(f"--change={setting}" for setting in (SEARCH_PATH, *SETTINGS.get(image, ())))
        do(f"docker commit {changes} base {image}")
    do("mkdir repository; echo first >db_password; echo second >replication_password")
    do(r"printf 'RESTIC_REPOSITORY=%s\nRESTIC_PASSWORD=phrase\n' $PWD/repository | docker secret create backups -")
    do("shoal swarm update --address $FLOATING")


class ReplicatedDrill:
    lines, choices = FAULTS | PLANNED, [*FAULTS, "sick", "link"] * 3 + [*PLANNED, *TRIALS]
    deadline_seconds = 240

    def __init__(self, stage: Stage) -> None:
        self._stage, self._evidence, self._title = stage, Evidence(), "opening"
        self._chance = random.Random(stage.setup.seed)
        self.result = Result()

    def run(self, plan: Sequence[str], _keeps_going: bool) -> None:
        try:
            self._open()
            for number, name in enumerate(plan, 1):
                drawn = self._chance.choice(self.choices)
                step = name if name in self.choices else drawn
                (self._make_sick if step in SICKNESSES else self._take_step)(number, step)
        except AssertionError as error:
            self.result.broken.append(f"seed {self._stage.setup.seed}, {self._title}: {error}")
            for node in self._stage.nodes:
                logs = "docker ps -q -f name=shop_postgres -f name=etcd -f name=_db | xargs -n1 docker logs --tail 60"
                seen = self._stage.shell.look(
                    f"on {node} timeout 20 sh -c 'docker stack ps --no-trunc shop; {logs}' 2>&1"
                )
                self._stage.shell.transcript.append(seen.output)
        self._stage.end_visits()
        self.result.totals.update({"requests": len(self._requests(0)), "acknowledged rows": len(self._acknowledged())})

    def _open(self) -> None:
        prepare_shop(self._do)
        self._do(DEPLOY)
        self._do(f"shoal route authority >root.new && mv root.new {AUTHORITY}")
        self._await_answers()

    def _take_step(self, number: int, name: str) -> None:
        node = self._choose_node(number, name)
        roles = [role for role, holder in self._roles().items() if holder == node]
        other = next(each for each in self._stage.nodes if each != node)
        begin, end = (line.format(node=node, other=other) for line in self.lines[name])
        self._title = f"step {number}, {name} {node} ({', '.join(roles) or 'no role'})"
        began = time.monotonic()
        self._do(begin)
        if name in FAULTS:
            state = f"on {other} timeout 10 docker node inspect -f '{{{{.Status.State}}}}' {node}"
            self._until(lambda: self._stage.shell.look(state).output == "down", f"{node} is down")
        self._await_answers()
        healed = time.monotonic()
        self._do(end)
        self._await_redundancy()
        self._until(lambda: time.monotonic() > healed + PATIENCE_SECONDS, "the requests of the fault have ended")
        self._count_rows()
        during = _pauses([each for each in self._requests(began - 2) if each.began < healed])
        after = _pauses(self._requests(healed - 2))
        self.result.pauses += [(name, *during), (f"{name}, its end", *after)]
        self.result.steps[name] += 1
        self.result.seconds[name] += time.monotonic() - began
        self.result.faults.update([f"of the node that is {' and '.join(roles) or 'nothing'}"] if name in FAULTS else [])
        print(f"seed {self._stage.setup.seed}, {self._title}: pauses of {during} s, then {after} s", flush=True)

    def _make_sick(self, number: int, name: str) -> None:
        began, self._title = time.monotonic(), f"step {number}, {name}"
        if name in TRIALS:
            TRIALS[name](Sickness(self._stage, self._evidence, self._chance, "shop_postgres", self._roles()["primary"]))
        else:
            fault, line = Faults(self._stage, self._chance, name).draw()
            self._title += f" + {fault}"
            self._do(line)
            self.result.faults[fault] += 1
        for rule, find in SICKNESS_RULES.items():
            assert not (found := list(find(self._evidence))), f'"{rule}" is broken: {found}'
        self._await_redundancy()
        self._count_rows()
        self.result.steps[name] += 1
        self.result.seconds[name] += time.monotonic() - began
        print(f"seed {self._stage.setup.seed}, {self._title}: pauses of {_pauses(self._requests(began))} s", flush=True)

    def _choose_node(self, number: int, name: str) -> str:
        """Take the primary's node every other time, and try to give it the other roles too."""
        if name in FAULTS and not number % 2:
            return self._chance.choice(self._stage.nodes)
        for _ in range(2):
            if (roles := self._roles())["holder"] != roles["primary"]:
                self._do(f"api m1 /shoal/nodes/{roles['holder']}/prepare-restart -X POST")
                self._await_answers()
        roles = self._roles()
        if name in FAULTS and roles["primary"] == roles["holder"]:
            for _ in range(MAX_ELECTIONS):
                if (leader := self._roles()["leader"]) != roles["primary"]:
                    self._do(f"shoal lab stop {leader} && shoal lab start {leader} && within 60 all_nodes_are_ready")
            self._await_redundancy()
        return roles["primary"]

    def _roles(self) -> dict[str, str]:
        holders = (each["Hostname"] for each in self._get("/shoal/host-failures") if each["HoldsAddress"])
        primaries = filter(None, (each["Primary"] for each in self._get("/shoal/members")))
        return {
            "leader": self._stage.shell.look("leader").output,
            "primary": next(primaries, ""),
            "holder": next(holders, ""),
        }

    def _await_redundancy(self) -> None:
        self._do(f"within {self.deadline_seconds // 2} all_nodes_are_ready")
        self._until(lambda: [each["Ready"] for each in self._get("/shoal/members")] == [3, 3], "all members are ready")
        self._await_answers()
        self._until(
            lambda: [each["Stops"] + each["Loses"] for each in self._get("/shoal/host-failures")] == [[]] * 3,
            "any host may die",
        )

    def _await_answers(self) -> None:
        since = time.monotonic()

        def is_answering() -> bool:
            last = self._requests(since)[-REQUESTS_IN_A_ROW:]
            has_no_gap = len(last) == REQUESTS_IN_A_ROW == last[-1].number - last[0].number + 1
            return has_no_gap and all(each.succeeded for each in last)

        with self._stage.shell.waiting():
            self._until(is_answering, "pages and writes are answered")

    def _count_rows(self) -> None:
        acknowledged = self._acknowledged()
        lost = acknowledged - set(json.loads(self._do("within 60 list_orders")))
        assert not lost, f"{len(lost)} acknowledged rows are lost, the first is {min(lost)}"

    def _acknowledged(self) -> set[int]:
        return {each.number for each in self._requests(0) if each.is_order and each.succeeded}

    def _requests(self, since: float) -> list[Request]:
        read_news(self._stage.visits, self._evidence)
        return sorted((each for each in self._evidence.requests if each.began >= since), key=lambda each: each.number)

    def _get(self, path: str) -> list[dict]:
        return json.loads(self._stage.shell.look(f"api m1 {path}").output or "[]")

    def _do(self, line: str) -> str:
        command = self._stage.shell.run(line)
        assert command.succeeded, str(command)
        return command.output

    def _until(self, holds: Callable[[], bool], what: str) -> None:
        deadline = time.monotonic() + self.deadline_seconds
        while not holds():
            failed = [str(each) for each in self._requests(0)[-REQUESTS_IN_A_ROW:] if not each.succeeded]
            assert time.monotonic() < deadline, f"not within {self.deadline_seconds} s: {what}; {failed[-2:]}"
            time.sleep(0.5)


def _pauses(requests: list[Request]) -> tuple[float, ...]:
    """Return, for pages and for writes, the longest time between two answers."""
    answered = (
        sorted(each.ended for each in requests if each.succeeded and each.is_order == kind) for kind in (False, True)
    )
    return tuple(round(max((b - a for a, b in itertools.pairwise(ends)), default=0.0), 1) for ends in answered)
