"""What `shoal status --since` tells after a night of the real planners."""

from __future__ import annotations

import asyncio

import pytest

from shoal.agent.status.presence import FILE_NAME, Presence
from shoal.api.endpoints.history import _line_view
from shoal.cli.timeline import timeline_lines
from shoal.core.history import incidents
from shoal.core.history.absences import plan_absences
from shoal.core.history.incidents import next_sightings, plan_incidents
from shoal.core.history.records import INCIDENTS
from shoal.core.history.timeline import count_incidents, count_routine, timeline
from shoal.lib.clock import ManualClock
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.status.findings import survey_store
from shoal.model.actions import LogEntry, Remove
from shoal.model.base import replace
from shoal.model.events import Successes
from shoal.model.specs import RestartPolicy
from shoal.model.states import NodeState
from shoal.model.status.finding import Finding, undecided
from shoal.model.status.incidents import Absence
from shoal.model.status.kinds import KINDS
from shoal.store import history
from shoal.store.apply import apply_entry
from shoal.store.history import History
from tests.doubles.releasing import container, labelled
from tests.doubles.swarm import SECOND, service_spec
from tests.unit.agent.test_standalone_containers import until
from tests.unit.status.watched import WatchedSwarm


class Night(WatchedSwarm):
    def __init__(self) -> None:
        self.history, self.sightings, self.author = History(), {}, ""
        super().__init__()

    def apply(self, *actions) -> None:
        self.index += 1
        entry = LogEntry(actions=actions, at_ns=self.now_ns, author=self.author)
        applied = apply_entry(self.tables, entry, self.index)
        assert applied.error is None
        self.history.note(applied.changes, self.now_ns, self.index, "", self.view, self.author)

    def record(self, seconds: int, findings=None) -> None:
        for _ in range(seconds // 5):
            found = survey_store(self.view, self.now_ns) if findings is None else findings
            self.sightings = next_sightings(self.view, self.sightings, found, self.now_ns)
            self.apply(*plan_incidents(self.view, self.sightings, self.now_ns))
            self.watch(5)

    def lines(self, kind: str = "", since_ns: int = 0):
        return [each for each in timeline(self.history.all(), since_ns) if kind in ("", each.kind)]

    def spans(self, kind: str) -> list[int | None]:
        return [(each.ended_ns - each.at_ns) // SECOND if each.ended_ns else None for each in self.lines(kind)]


@pytest.fixture
def night() -> Night:
    return Night()


def finding(kind="disk", **more) -> Finding:
    return Finding(**{"kind": kind, "subject_id": "x", "subject": "x", "text": "first cause"} | more)


@pytest.mark.parametrize("kind", KINDS)
def test_every_kind_of_finding_is_kept_with_its_times_and_first_cause(night, kind):
    night.record(20, [finding(kind)])
    night.sightings = {}  # another leader
    night.record(5, [undecided(kind, "x")])
    night.record(25, [finding(kind, text="later cause")])
    assert night.spans(kind) == [None]
    night.record(30, [])
    assert (night.spans(kind), night.lines(kind)[0].text.removeprefix("backup: ")) == ([50], "first cause")
    assert not INCIDENTS.all(night.view)
    assert not night.lines(since_ns=night.now_ns)


def test_a_dead_node_is_an_incident_and_a_reboot_is_none(night):
    night.launch(service_spec(replicas=3))
    night.shut_down("n1")
    night.record(100)
    assert count_incidents(night.lines()) == 0
    night.set_state("n1", NodeState.READY)
    night.set_state("n2", NodeState.DOWN)
    night.record(40)
    night.set_state("n2", NodeState.READY)
    night.record(30)
    assert (night.spans("node"), count_incidents(night.lines())) == ([40], 1)


def test_planned_work_that_takes_too_long_counts_from_its_start(night):
    night.shut_down("n1")
    night.record(300)
    night.set_state("n1", NodeState.READY)
    night.record(5)
    assert night.spans("node") == [300]


def test_crashes_last_from_the_first_to_the_last(night):
    web = night.launch(service_spec())
    for _ in range(4):
        night.finish(night.running(web)[0], 3)
        night.record(60)
    night.record(600)
    assert night.spans("crashes") == night.spans("task-failed") == [180]


def test_only_a_lasting_risk_is_kept_and_it_is_no_news_the_next_day(night):
    night.record(30, [finding(severity="risk")])
    assert not night.lines()
    night.record(60, [finding(severity="risk")])
    assert (len(night.lines()), count_incidents(night.lines()), night.lines(since_ns=night.now_ns)) == (1, 0, [])
    night.record(30, [finding()])
    assert [each.severity for each in night.lines(since_ns=night.now_ns)] == ["failure"]


def test_risks_leave_room_for_failures(night, monkeypatch):
    monkeypatch.setattr(incidents, "MAX_OPEN", 4)
    risks = [finding(subject_id=str(number), severity="risk") for number in range(9)]
    night.record(70, risks)
    night.record(5, [finding(), *risks])
    assert [each.severity for each in night.lines()] == ["risk", "risk", "failure"]


def test_no_later_failure_hides_the_first_cause(night):
    web = night.launch(service_spec())
    for code in (1, 2, 1, *range(3, 30)):
        night.finish(night.running(web)[0], code)
        night.pass_seconds(100)
    texts = [each.text for each in night.lines("task-failed")]
    assert texts[0].startswith("2 tasks failed")
    assert [text[-3:] for text in texts[:-1]] == ["(1)", "(2)", "(3)", "(4)", "(5)"]
    assert texts[-1].endswith(history.OTHER_CAUSES)


def test_runs_are_counted_and_leave_the_release_and_its_author(night):
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@every 20s", "swarm.cronjob.replicas": "2"}
    spec = labelled(**labels)(service_spec(replicas=0))
    template = replace(spec.task_template, restart_policy=RestartPolicy(condition="none"))
    job = night.launch(replace(spec, task_template=template))
    night.author = "bob@laptop"
    night.send(job, container(env=("A=b",)))
    night.author, runs = "", 0
    while runs < 25:
        night.watch(5)
        runs += bool(night.running(job))
        for task in night.running(job):
            night.finish(task, 0)
    assert [each.text for each in night.lines()][1:] == ["released as revision 2 by bob@laptop (Env)"]
    assert count_routine(night.history.successes(), 0).runs == 25
    assert count_routine(night.history.successes(), night.now_ns - 50 * SECOND).runs == 3
    assert {each.claimed_author for each in night.view.revisions_of(job)} == {"bob@laptop"}


def test_a_count_says_if_there_were_more():
    kept = [Successes(action="backed-up", name="db", stack="", at_seconds=(10, 20), is_cut=True)]
    routines = (count_routine(kept, since * SECOND) for since in (5, 15))
    assert [(each.backups, each.is_cut) for each in routines] == [(2, True), (1, False)]


def test_a_flood_of_incidents_spares_the_changes_and_is_admitted(night, monkeypatch):
    monkeypatch.setattr(history, "MAX_ENTRIES", 10)
    night.launch(service_spec())
    night.record(5, [finding(subject_id=str(number)) for number in range(30)])
    assert (len(night.lines("created")), len(night.lines("disk"))) == (1, 10)
    assert night.history.complete_since_ns == night.now_ns - 5 * SECOND


def test_an_incident_stays_with_its_stack_when_its_service_is_gone(night):
    web = night.launch(labelled(**{"com.docker.stack.namespace": "shop"})(service_spec()))
    night.launch(service_spec("other"))
    night.record(5, [finding(services=("web",)), finding("path", services=("other", "web"))])
    night.apply(Remove(kind="service", id=web))
    night.record(5, [])
    assert [each.attributes.get("stack") for each in night.history.all() if each.kind == "incident"] == ["shop", None]


def test_a_power_cut_of_all_hosts_is_one_line(night):
    for number, node_id in enumerate(("n1", "n2", "n3", "n1")):
        absence = Absence(kind="host-crash", began_ns=(86_500 + number % 3) * SECOND, ended_ns=86_600 * SECOND)
        night.apply(*plan_absences(night.view, node_id, (absence,)))
    (line,) = night.lines()
    reply = {
        "Since": "1970-01-01T20:00:00Z",
        "CompleteSince": "1970-01-01T20:00:00Z",
        "Entries": [_line_view(replace(line, subject="a\x1b[2J"))],
        "Succeeded": {"Backups": 1, "Runs": 29, "More": False},
    }
    assert line.subject.count(",") == 2
    assert list(timeline_lines(reply)) == [
        "Since 1970-01-01 20:00:00 UTC:",
        "1970-01-02",
        "00:01:40  a\\x1b[2J  for 100 s, the host was off, and restarted without a shutdown",
        "1 backup and 29 scheduled runs succeeded.",
    ]


def test_a_node_knows_how_it_has_ended(tmp_path):
    clock, mark = ManualClock(), tmp_path / FILE_NAME

    async def live(boot: str, *, is_killed: bool, node_id: str = "n1") -> list[str]:
        (tmp_path / boot).mkdir(exist_ok=True)
        clock.advance(100)
        presence = Presence(tmp_path, tmp_path / boot, clock)
        running = asyncio.create_task(presence.run(node_id))
        await until(lambda: mark.exists() and b'"ran_at_ns":%d' % clock.now_ns() in mark.read_bytes())
        content = mark.read_bytes()
        await cancel_and_wait(running)
        if is_killed:
            mark.write_bytes(content)
        assert all(each.ended_ns - each.began_ns == 100 * SECOND for each in presence.absences)
        return [each.kind for each in presence.absences]

    for boot, is_killed in (("a", False), ("a", True), ("a", True)):
        asyncio.run(live(boot, is_killed=is_killed))
    assert asyncio.run(live("b", is_killed=False)) == ["shutdown", "daemon-crash", "host-crash"]
    assert asyncio.run(live("b", is_killed=False, node_id="in another swarm")) == []


@pytest.mark.parametrize(
    ("seconds", "severity", "continues"), [(19, "failure", True), (20, "failure", False), (1, "risk", False)]
)
def test_only_the_same_finding_continues_an_incident_and_only_soon(night, seconds, severity, continues):
    night.record(20, [finding(severity="failure")])
    night.record(5, [])
    ((key, incident),) = INCIDENTS.all(night.view).items()
    # no survey has removed the record meanwhile, as when there is no leader
    now_ns = incident.ended_ns + seconds * SECOND
    sightings = next_sightings(night.view, {}, [finding(severity=severity)], now_ns)
    night.apply(*plan_incidents(night.view, sightings, now_ns))
    assert (INCIDENTS.get(night.view, key) == replace(incident, ended_ns=0)) is continues


def test_an_incident_keeps_no_password(night):
    night.record(20, [finding(text="cannot reach postgres://shop:s3cret@db/orders")])
    (incident,) = INCIDENTS.all(night.view).values()
    assert "db/orders" in incident.text
    assert "s3cret" not in incident.text


def test_a_change_of_a_service_names_that_service() -> None:
    night = Night()
    night.create(service_spec("web"))
    assert {each.services for each in night.lines() if each.subject == "web"} == {("web",)}
