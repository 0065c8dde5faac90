"""The labels and the secret of backups, when they are due and can begin, and what is said about them."""

from __future__ import annotations

import subprocess

import pytest

from shoal.api.views.metrics import backup_families
from shoal.core.data.backups import checks, schedule, subjects
from shoal.core.data.backups.dump import dump_arguments
from shoal.core.data.backups.findings import OVERDUE_NS, backup_findings, good_backups
from shoal.core.data.backups.readiness import readiness, stopping_for_backup
from shoal.core.data.backups.repository import parse_repository, sftp_server
from shoal.core.data.backups.settings import backup_settings
from shoal.core.data.backups.volume_listing import list_volumes
from shoal.core.data.volumes.moves import steps
from shoal.core.status.doctor.finding_lines import as_check
from shoal.core.tasks.silent_nodes import NODE_SILENCES, NodeSilence
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.model.actions import Remove, Replace
from shoal.model.backups import BACKUPS, Snapshot
from shoal.model.base import replace
from shoal.model.objects import Secret
from shoal.model.specs import ClusterSpec, Placement
from shoal.model.states import Availability, NodeState
from shoal.model.volumes.moves import Move
from tests.doubles.swarm import SECOND
from tests.unit.volumes.swarm import REPOSITORY, DataSwarm, mount, spec_of

HOUR = 3600 * SECOND
HOURLY = {"backup.repository": "backups", "backup.schedule": "@every 1h"}
DUMPED = {**HOURLY, "backup.command": "pg_dumpall"}


def labels(**more: str) -> dict[str, str]:
    return {f"shoal.backup.{name}": value for name, value in {"repository": "backups", **more}.items()}


def test_retention_never_drops_the_last_day_unless_a_number_says_so() -> None:
    assert backup_settings({}) is None
    assert backup_settings(labels()).keep == (
        "--keep-daily=7",
        "--keep-weekly=4",
        "--keep-monthly=6",
        "--keep-within=24h",
    )
    assert backup_settings(labels(keep="3, 2y")).keep == ("--keep-last=3", "--keep-yearly=2")
    assert backup_settings(labels(schedule="TZ=Asia/Tokyo @daily")).schedule.time_zone == "Asia/Tokyo"


@pytest.mark.parametrize(
    ("given", "text"),
    [
        ({"shoal.backup.schedule": "@daily"}, "shoal.backup.schedule needs shoal.backup.repository"),
        (labels(schedule="often"), 'shoal.backup.schedule: "often"'),
        (labels(keep="0d"), "shoal.backup.keep"),
        (labels(keep="7d,8d"), "each at most once"),
        (labels(keep="7d --unsafe"), "shoal.backup.keep"),
        (labels(consistency="snapshot"), "use one of stop, pause, live"),
        (labels(command=" "), "is no command"),
        (labels(command="dump", consistency="live"), "remove one"),
    ],
)
def test_bad_labels(given: dict[str, str], text: str) -> None:
    with pytest.raises(InvalidArgument, match=text):
        backup_settings(given)


def test_nodes_of_earlier_releases_get_the_password_as_they_have_always_read_it() -> None:
    content = (
        b"# ours\r\nRESTIC_REPOSITORY=sftp://me@[::1]:22//a b\r\n\nRESTIC_PASSWORD= '$a=b' #\nSSH_KEY_BASE64=a2V5\n"
    )
    repository = parse_repository(content + b"SSH_KNOWN_HOSTS=one\nSSH_KNOWN_HOSTS=two", "secret s")
    assert repository.variables == {"RESTIC_REPOSITORY": "sftp://me@[::1]:22//a b", "RESTIC_PASSWORD": " '$a=b' #"}
    assert (repository.ssh_key, repository.ssh_known_hosts) == (b"key", "one\ntwo")
    assert sftp_server(repository.address) == ("::1", "me", "22")
    assert sftp_server("sftp:host:/srv") == ("host", "", "")


def test_a_secret_may_have_a_byte_order_mark_and_indented_lines() -> None:
    saved = b"\xef\xbb\xbf" + REPOSITORY.replace(b"\n", b"\r\n  # a note\r\n  ")
    assert parse_repository(saved, "secret s") == parse_repository(REPOSITORY, "secret s")


@pytest.mark.parametrize(
    ("content", "text"),
    [
        (b"\xff", "is not text"),
        (b'RESTIC_REPOSITORY="/hunter2', "line 1: RESTIC_REPOSITORY is ambiguous"),
        (b"hunter2", "line 1: expected NAME=VALUE"),
        (REPOSITORY + b"RESTIC_PASSWORD_COMMAND=hunter2", "line 3"),
        (REPOSITORY + b"RESTIC_PASSWORD=hunter2", "set twice"),
        (b"RESTIC_PASSWORD=hunter2", "lacks RESTIC_REPOSITORY"),
        (b"RESTIC_REPOSITORY=s3:host/bucket\nRESTIC_PASSWORD=hunter2", "lacks AWS_ACCESS_KEY_ID and AWS_SECRET"),
        (b"RESTIC_REPOSITORY=sftp:host:/a\nRESTIC_PASSWORD=hunter2", "lacks SSH_KEY_BASE64 and SSH_KNOWN_HOSTS"),
        (b"RESTIC_REPOSITORY=sftp:-oProxyCommand=hunter2:/a", "must be s3:"),
        (b"RESTIC_REPOSITORY=rclone:hunter2", "must be s3:"),
        (REPOSITORY + b"SSH_KEY_BASE64=hunter2!", "base64 -w0"),
    ],
)
def test_bad_secrets_are_refused_without_quoting_them(content: bytes, text: str) -> None:
    with pytest.raises(InvalidArgument, match=text) as raised:
        parse_repository(content, "secret s")
    assert "hunter2" not in raised.value.message


def test_services_that_could_never_be_backed_up_are_refused() -> None:
    view = DataSwarm().view
    for spec in (spec_of(), spec_of(labels=HOURLY), spec_of("db", "/srv", labels=DUMPED)):
        checks.check_service_backups(view, spec)
    for spec, text in (
        (spec_of(replicas=None, labels=DUMPED), "needs a replicated service"),
        (spec_of("db", "/srv", mount("data", read_only=True), labels=HOURLY), "no named local volume"),
        (spec_of(labels={"backup.repository": "typo"}), "docker secret create typo FILE"),
    ):
        with pytest.raises(InvalidArgument, match=text):
            checks.check_service_backups(view, spec)


def test_labels_of_the_swarm() -> None:
    swarm, before = DataSwarm(), ClusterSpec(labels=labels(keep="left by an earlier release"))
    swarm.apply(Replace(object=replace(swarm.view.cluster(), spec=before)))
    assert not list(subjects.subjects(swarm.view))
    with pytest.raises(NotFound, match="shoal swarm update --backup-repository"):
        subjects.subjects_named(swarm.view, subjects.SWARM)
    for spec in (before, ClusterSpec(), ClusterSpec(labels=labels())):
        checks.check_swarm_backups(swarm.view, spec, before)
    with pytest.raises(InvalidArgument, match="for services only"):
        checks.check_swarm_backups(swarm.view, ClusterSpec(labels=labels(command="x")), before)


def test_what_is_backed_up_under_which_name() -> None:
    swarm = DataSwarm(
        spec_of("db", "d-{{.Task.Slot}}", "wal", replicas=2, labels=HOURLY), spec_of("nfs", "/srv", labels=DUMPED)
    )
    swarm.apply(Replace(object=replace(swarm.view.cluster(), spec=ClusterSpec(labels=labels()))))
    saved = [
        (each.kind, each.volume, each.slot) for one in subjects.subjects(swarm.view) for each in one.snapshots("r")
    ]
    files = [("files", name, slot) for slot in (1, 2) for name in (f"d-{slot}", "wal")]
    assert saved == [("state", "(swarm)", 0), ("dump", "nfs", 1), *files]
    assert [each.key for each in subjects.subjects_named(swarm.view, "wal")] == ["db/1", "db/2"]
    with pytest.raises(NotFound, match="no service backs up a volume other"):
        subjects.subjects_named(swarm.view, "other")
    assert subjects.repository_for(swarm.view, "other") == "backups"
    with pytest.raises(InvalidArgument, match="--repository SECRET"):
        subjects.repository_for(DataSwarm().view, "data")


def test_the_secret_stays_usable() -> None:
    view = DataSwarm(spec_of(labels=HOURLY)).view
    secret = view.by_name(Secret, "backups")
    checks.check_repository_secret(view, object(), None)
    checks.check_repository_secret(view, secret, REPOSITORY)
    for data, text in ((None, "in use for the backups of service db"), (b"", "lacks RESTIC_REPOSITORY")):
        with pytest.raises(InvalidArgument, match=text):
            checks.check_repository_secret(view, secret, data)


class Scheduled(DataSwarm):
    def __init__(self, *more, labels=HOURLY) -> None:
        super().__init__(spec_of(labels=labels), *more)
        self.after(0)

    @property
    def state(self):
        return BACKUPS.get(self.view, "db/1")

    @property
    def subject(self):
        return next(subjects.subjects(self.view))

    def after(self, duration_ns: int) -> bool:
        """Let time pass; return whether a backup is wanted."""
        self.now_ns += duration_ns
        self.last_plan = schedule.plan_backups(self.view, self.now_ns)
        self.apply(*self.last_plan.actions)
        return self.state is not None and self.state.is_wanted

    def end(self, error: str = "", warning: str = "") -> None:
        saved = (Snapshot(id="1", volume="data", at_ns=self.now_ns),)
        if error:
            self.apply(BACKUPS.put(self.view, "db/1", schedule.failed(self.state, error, self.now_ns)))
        else:
            self.apply(*schedule.plan_success(self.view, self.subject, self.state, saved, warning, self.now_ns))

    def said(self) -> list[tuple[str, str]]:
        found = map(as_check, backup_findings(self.view, self.now_ns))
        return [(each.level, each.text) for each in (*found, *good_backups(self.view, self.now_ns))]

    def ready(self):
        return readiness(self.view, self.subject, self.service("s-db"), self.state)


def test_missed_times_are_made_up_for_once() -> None:
    swarm = Scheduled()
    assert swarm.last_plan.wake_at_ns == swarm.now_ns + HOUR
    assert [swarm.after(HOUR // 2), swarm.after(10 * HOUR), swarm.after(0)] == [False, True, True]
    swarm.end()
    assert not swarm.after(0)
    assert list_volumes(swarm.view, {})[0].backed_up_at_ns == swarm.now_ns
    swarm.apply(Remove(kind="service", id="s-db"))
    swarm.after(0)
    assert swarm.state is None


def test_a_failure_is_retried_twice_and_reported_until_a_success() -> None:
    swarm = Scheduled()
    assert swarm.said() == [("note", "no backup has succeeded yet")]
    swarm.after(HOUR)
    for is_retried in (True, True, False):
        swarm.end("no space")
        assert [swarm.after(0), swarm.after(schedule.RETRY_NS)] == [False, is_retried]
    (trouble,) = backup_findings(swarm.view, swarm.now_ns)
    assert trouble.text == "db.1: the last backup failed: no space; no backup has succeeded yet"
    assert trouble.remedy.endswith("shoal volume backup data")
    assert [family.samples[0].value for family in backup_families(swarm.view, swarm.now_ns)] == [6300, 1]
    assert swarm.after(schedule.RETRY_NS)
    swarm.end(warning="locked")
    assert swarm.said() == [("note", "the last success was less than a second ago, but locked")]
    swarm.end()
    swarm.now_ns += HOUR + OVERDUE_NS - SECOND
    assert swarm.said() == [("good", "the last success was 2 hours ago")]
    swarm.now_ns += SECOND
    assert swarm.said() == [
        ("problem", "a backup has been due for more than 2 hours; the last success was 3 hours ago")
    ]


def test_without_a_schedule_nothing_is_due() -> None:
    swarm = Scheduled(labels={"backup.repository": "backups"})
    assert not swarm.after(1000 * HOUR)
    assert swarm.said() == [("note", "no backup has succeeded yet")]
    assert not list(backup_findings(DataSwarm(spec_of(labels=HOURLY)).view, 1000 * HOUR))


def test_writers_are_replaced_on_their_node_even_if_it_is_paused() -> None:
    on_n1 = Placement(constraints=("node.id==n1",))
    swarm = Scheduled(
        spec_of("reader", mount("data", read_only=True), placement=on_n1),
        spec_of("agent", replicas=None),
        labels={**HOURLY, "backup.consistency": "stop"},
    )
    before = [swarm.running(id_)[0].id for id_ in ("s-db", "s-reader")]
    assert (swarm.ready().node_id, swarm.ready().stop_ns) == ("n1", 12 * SECOND)
    swarm.apply(*stopping_for_backup(swarm.view, swarm.subject, "n1", swarm.new_id, swarm.now_ns))
    swarm.set_availability("n1", Availability.PAUSE)
    swarm.decide()
    assert [task.node_id for task in swarm.wanted("s-db")] == ["n1"], "the node has it before the old one has stopped"
    assert swarm.ready().waits_for == "its task is starting"
    swarm.settle()
    assert [swarm.running(id_)[0].id in before for id_ in ("s-db", "s-reader")] == [False, True]
    assert sorted(swarm.places("agent")) == ["n2", "n3"]


def test_a_backup_waits_for_a_move_and_fails_without_its_node() -> None:
    swarm = Scheduled()
    move = swarm.begin("n2")
    assert swarm.ready().waits_for == "volume data is being moved or restored"
    with pytest.raises(Conflict, match="its volume is being moved"):
        stopping_for_backup(swarm.view, swarm.subject, "n1", swarm.new_id, swarm.now_ns)
    swarm.carry_out(move)
    assert swarm.ready().node_id == "n2"
    swarm.set_state("n2", NodeState.UNKNOWN)
    assert swarm.ready().waits_for == "node n2 is not connected"
    swarm.set_state("n2", NodeState.DOWN)
    swarm.apply(NODE_SILENCES.put(swarm.view, "n2", NodeSilence(is_lost=True)))
    with pytest.raises(Conflict, match="node n2 is down"):
        swarm.ready()


@pytest.mark.parametrize(
    ("command", "code", "output"),
    [
        ("echo rows", 0, "rows\n"),
        ("""echo "it's $((6 * 7))$1" '$HOME|' | cat""", 0, "it's 42 $HOME|\n"),
        ("(echo half; exit 3) | cat | cat", 3, "half\n"),
        ("false || echo rows", 0, "rows\n"),
    ],
)
def test_a_dump_fails_with_any_program_of_its_pipeline(command: str, code: int, output: str) -> None:
    done = subprocess.run(dump_arguments(command), capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (code, output)


def test_a_dump_needs_a_running_task() -> None:
    swarm = Scheduled(labels=DUMPED)
    assert swarm.ready().task_id == swarm.running("s-db")[0].id
    swarm.finish(swarm.running("s-db")[0])
    assert swarm.ready().waits_for == "its task isn't running"


@pytest.mark.parametrize("restarts", [0, 8])
def test_a_slot_that_has_lost_its_data_is_not_backed_up_until_that_is_settled(restarts: int) -> None:
    swarm = Scheduled()
    swarm.end()
    swarm.now_ns += SECOND
    swarm.update("s-db", lambda spec: replace(spec, labels=spec.labels | {"shoal.stateful": "false"}))
    swarm.remove_node("n1")
    swarm.settle()
    for _ in range(restarts):
        swarm.after(0)
        swarm.finish(swarm.running("s-db")[0])
        swarm.settle()
    assert any(task.data_notice for task in swarm.tasks("s-db")) == (not restarts)
    with pytest.raises(Conflict, match="started without the data of volume data"):
        swarm.ready()
    assert readiness(swarm.view, swarm.subject, swarm.service("s-db"), replace(swarm.state, is_by_hand=True)).node_id
    ids = {"source_id": "n2", "target_id": "n2", "slots": (("db", 1),), "snapshots": {"data": "1"}}
    restore = Move(id="r", volumes=("data",), started_at_ns=swarm.now_ns, **ids)
    swarm.apply(*steps.plan_completion(swarm.view, restore, swarm.node("n2"), swarm.now_ns))
    assert swarm.ready().node_id == "n2"
