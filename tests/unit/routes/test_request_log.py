"""The logs of failed and slow requests, from HAProxy's line to the terminal."""

import json

from shoal.api.views.route_log import route_log_view
from shoal.cli.commands.route_logs import log_text
from shoal.model.routes import ReadRouteLog
from shoal.network.routes.log_reader import read_route_log
from shoal.network.routes.request_log import BURST_LINES, FAILED_LOG, SLOW_LOG, LineLimiter, log_of
from tests.doubles.swarm import PureSwarm


def line(**changed) -> bytes:
    fields = {"time": "1970-01-01T00:01:00Z", "client": "-", "service": "web", "method": "GET", "host": "a.shop.test"}
    fields |= {"path": "/pay", "status": 500, "bytes": 1, "milliseconds": 3, "task": "t1.80", "ended": "--"}
    return json.dumps(fields | changed, separators=(",", ":")).encode() + b"\n"


def test_only_trouble_is_kept_whatever_a_path_says():
    assert log_of(line(status=404, path='/","status":500,')) == log_of(line()[:-30]) == ""
    assert log_of(line(status=200, milliseconds=6000)) == SLOW_LOG
    assert log_of(line(status=400, milliseconds=6000, ended="CH")) == FAILED_LOG


def test_a_flood_is_counted_and_spares_other_services(tmp_path):
    limiter = LineLimiter()
    kept = (
        limiter.admit([line()] * 5000 + [line(service="blog")], 0)[FAILED_LOG] + limiter.admit([line()], 1)[FAILED_LOG]
    )
    assert len(kept) == BURST_LINES + 2
    (tmp_path / f"{FAILED_LOG}.1").write_bytes(b"".join(kept[:9]) + b'{"time":"2 cut\xff')
    (tmp_path / FAILED_LOG).write_bytes(b"".join(kept[9:]))

    def total(**wanted) -> int:
        return read_route_log(tmp_path / "access.log", ReadRouteLog(tail=1, **wanted)).total

    assert total(address="*.shop.test/p") == total(since_ns=60 * 10**9) == 5002
    assert [total(service_names=("blog",)), total(service_names=()), total(since_ns=61 * 10**9)] == [1, 0, 0]


def test_a_log_that_is_rotated_while_it_is_read_loses_no_request(tmp_path, monkeypatch):
    log, older = tmp_path / FAILED_LOG, tmp_path / f"{FAILED_LOG}.1"
    older.write_bytes(line(path="/older"))
    log.write_bytes(line(path="/newer"))

    def rotate(_request, _call) -> bool:
        if log.exists():
            log.replace(older)
        return True

    monkeypatch.setattr("shoal.network.routes.log_reader._is_wanted", rotate)
    read = read_route_log(tmp_path / "access.log", ReadRouteLog(tail=9, only_failed=True))
    assert [each.path for each in read.requests] == ["/older", "/newer"]


def test_a_logged_failure_is_shown_once_and_as_text(tmp_path):
    for name in ("access.log", FAILED_LOG):
        (tmp_path / name).write_bytes(line(client="192.0.2.1", path="/\x1b[2J\n\u202e{Host}"))
    log = read_route_log(tmp_path / "access.log", ReadRouteLog(tail=9))
    reply = route_log_view(PureSwarm(2).view, {"n1": log}, 9)
    request, total, *_ = log_text(reply, "logged").splitlines()
    assert "a.shop.test/\\x1b[2J\\n\\u202e{Host}  3 ms" in request
    assert (total, len(reply["Missing"])) == ("1 logged request of 1 logged client.", 1)
