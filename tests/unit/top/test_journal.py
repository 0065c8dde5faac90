"""From HAProxy's lines to a node's answer."""

import random
import string
from pathlib import Path

import pytest

from shoal.core.top.histogram import percentile_milliseconds
from shoal.core.top.periods import DAY_SECONDS, first_period
from shoal.model.top import ReadTop, ServiceReleases, Timing
from shoal.network.routes.request_log import Sampler
from shoal.network.routes.timing_journal import TimingJournal

NOW = 1_800_000_000


def line(path="/", status=200, milliseconds=3, waited=3, size=10, stream=0, weight=1, client="-") -> bytes:
    return (
        f'{{"time":"T","client":"{client}","service":"web","method":"GET","host":"a.test","path":"{path}",'
        f'"status":{status},"bytes":{size},"milliseconds":{milliseconds},"task":"t1.80","ended":"--"}}'
        f"|id,{weight},{waited},{stream}\n"
    ).encode()


class Node:
    def __init__(self, folder: Path) -> None:
        self.spool, self.folder = folder / "samples", folder / "timings"
        self.journal = TimingJournal(self.spool, self.folder)

    def serve(self, lines: list[bytes], at: int = NOW) -> None:
        with self.spool.open("ab") as spool:
            spool.writelines(Sampler().split(lines, at)[1])
        self.journal.save()

    def recent(self, since: int = NOW - 3600, now: int = NOW) -> dict[str, Timing]:
        start, length = first_period(since, now)
        call = ReadTop(services={"id": ServiceReleases()}, since_seconds=start, period_seconds=length)
        return {row.path: row.timing for row in self.journal.read(call, now).recent}

    def saved_bytes(self) -> bytes:
        return b"".join(each.read_bytes() for each in self.folder.glob("*/*"))


@pytest.fixture
def node(tmp_path):
    yield (made := Node(tmp_path))
    made.journal.close()


def test_the_logs_get_only_the_lines_that_they_always_got():
    routine = [line(), line(milliseconds=60_000), line(status=404), line(waited=900), b'{"time":"cut\n']
    notable = [line(status=500), line(waited=5000), line(waited="-"), line(client="192.0.2.1")]
    assert Sampler().split(routine + notable, NOW)[0] == [each.partition(b"|")[0] + b"\n" for each in notable]


def test_streams_count_without_their_time_and_downloads_until_they_begin(node):
    node.serve(
        [
            line("/socket", status=101, milliseconds=900),
            line("/events", stream=1, milliseconds=900),
            line("/feed", milliseconds=60_000),
            line("/film", size=10**9, milliseconds=60_000, waited=7),
            line("/rendered-in-parts", milliseconds=12, waited=1),
        ]
    )
    found = {path: (each.requests, percentile_milliseconds(each, 50)) for path, each in node.recent().items()}
    streams = dict.fromkeys(("/socket", "/events", "/feed"), (1, None))
    assert found == streams | {"/film": (1, 7), "/rendered-in-parts": (1, 12)}


def test_nothing_private_reaches_the_disk(node):
    node.serve([line("/users/ann@example.com;secret", client="192.0.2.1"), line("/secret", status=404)])
    assert set(node.recent()) == {"/users/:id", "(not found)"}
    assert not [word for word in (b"ann", b"secret", b"192") if word in node.saved_bytes()]


def test_a_flood_of_errors_is_thinned_out_but_counted(node):
    node.serve([line(status=500)] * 60_000)
    timing = node.recent()["/"]
    assert timing.samples < 15_000
    assert timing.errors == pytest.approx(60_000, rel=0.1)


def test_a_scanner_that_gets_pages_pushes_no_real_path_out(node):
    chance, real = random.Random(1), ["/", "/about", "/api/notes", "/api/invoices/:id"]
    node.serve([line(path) for path in real for _ in range(3)], NOW - DAY_SECONDS)

    def word() -> str:
        return "".join(chance.choices(string.ascii_lowercase, k=5))

    for _ in range(8):
        tried = [line(f"{chance.choice(('', '/api', '/' + word()))}/{word()}") for _ in range(2500)]
        node.serve(tried)
    node.serve([line(path) for path in real])
    node.serve([line(f"/{word()}") for _ in range(2500)])
    found = node.recent()
    assert [found[path].requests for path in real] == [1, 1, 1, 1]
    assert sum(each.requests for each in found.values()) == 9 * 2500 + 4
    assert len(node.saved_bytes()) < 600_000


def test_a_week_is_kept_and_no_more(node):
    for hour in range(0, 10 * 24, 2):
        node.serve([line()], NOW + hour * 3600)
    now = NOW + 10 * DAY_SECONDS - 1
    assert node.recent(0, now)["/"].requests == 7 * 12
    assert node.recent(now - 2 * 3600, now)["/"].requests == 1
    assert len(list(node.folder.glob("*/*"))) < 100


def test_a_line_that_comes_while_the_file_is_taken_counts_once(node):
    (sample,) = Sampler().split([line()], NOW)[1]
    with node.spool.open("ab", buffering=0) as spool:
        spool.write(sample)
        node.journal.save()
        spool.write(sample)
    assert [node.recent()["/"].requests for _ in range(3)] == [2, 2, 2]
    assert not node.journal.has_news()


def test_a_damaged_file_costs_only_its_period(node):
    node.serve([line()], NOW - 120)
    node.serve([line()])
    (node.folder / "60" / str(NOW)).write_bytes(b"\0\0\0")
    node.serve([line()])
    assert node.recent()["/"].requests == 2
