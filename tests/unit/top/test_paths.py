"""Which requests count together, and how exact their percentiles are."""

import math
import random
import string

import pytest

from shoal.core.top.histogram import Sample, percentile_milliseconds, timing_of, total
from shoal.core.top.ids import without_ids
from shoal.core.top.rare_paths import folded_names, merged
from shoal.core.top.releases import Slowdown, percentile_before, release_of_task, slowdown_of
from shoal.core.top.tables import memory_growth
from shoal.model.base import replace
from shoal.model.top import PathTiming, ServiceReleases, ServiceUse, Timing


def timed(milliseconds: int, count: int = 1) -> Timing:
    return timing_of([Sample(1, False, milliseconds)] * count)


@pytest.mark.parametrize(
    ("path", "folded"),
    [
        ("/invoices/17", "/invoices/:id"),
        ("/invoices/17.pdf", "/invoices/:id.pdf"),
        ("/blog/2027/01/09/", "/blog/:id/:id/:id/"),
        ("/topics/17-a-title", "/topics/:id"),
        ("/orders/INV-2027-001/lines", "/orders/:id/lines"),
        ("/u/550e8400-e29b-41d4-a716-446655440000", "/u/:id"),
        ("/uploads/deadbeefcafebabe", "/uploads/:id"),
        ("/users/ann@example.com", "/users/:id"),
        ("/users/ann%40example.com", "/users/:id"),
        ("/bans/192.0.2.7", "/bans/:id"),
        ("/bans/fe80::abc", "/bans/:id"),
        ("/reset/V1StGXR8_Z5jdHi6B-myT", "/reset/:id"),
        ("/reset/eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxIn0.x", "/reset/:id.x"),
        ("/search/my%20illness", "/search/:id"),
        ("/cart;jsessionid=abc", "/cart"),
        ("/cart%3Ftoken=abc", "/cart"),
        ("/a/b/c/d/e/f/g/h/i/j", "/a/b/c/d/e/f/g/h/*"),
    ],
)
def test_ids_are_folded(path, folded):
    assert without_ids(path) == folded


@pytest.mark.parametrize(
    "path",
    [
        "/",
        "/api/v2/oauth2/callback",
        "/2fa/setup",
        "/.well-known/openid-configuration",
        "/wp-admin/admin-ajax.php",
        "/api/trpc/user.getAllSubscriptionsForUser",
        "/docs/internationalization",
        "/static/jquery.min.js",
        "/s3/k8s/i18n",
    ],
)
def test_names_stay(path):
    assert without_ids(path) == path


@pytest.mark.parametrize(
    "alphabet", ["0123456789abcdef", string.ascii_letters + string.digits + "-_", string.ascii_lowercase]
)
def test_long_random_segments_are_not_kept(alphabet):
    chance = random.Random(1)
    tokens = ["".join(chance.choices(alphabet, k=32)) for _ in range(3000)]
    assert [each for each in tokens if without_ids(f"/t/{each}") != "/t/:id"] == []


def requests_by_path(rows: list[PathTiming], max_paths: int = 1000) -> dict[str, int]:
    return {row.path: row.timing.requests for row in merged(rows, folded_names(rows, max_paths))}


def row(path: str, count: int = 1, milliseconds: int = 5) -> PathTiming:
    return PathTiming(service_id="web", path=path, source="", timing=timed(milliseconds, count))


def test_many_rare_words_count_together_and_many_endpoints_do_not():
    endpoints = [row(f"/api/{letter}{letter}", 3) for letter in string.ascii_lowercase]
    words = [row(f"/api/search/{letter}", milliseconds=900) for letter in string.ascii_lowercase]
    assert requests_by_path(endpoints + words) == {each.path: 3 for each in endpoints} | {"/api/search/*": 26}


def test_a_rare_page_that_is_slow_keeps_its_name():
    pages = [row(f"/{letter}") for letter in string.ascii_lowercase]
    assert requests_by_path([*pages, row("/report", milliseconds=3000), row("/")]) == {"/*": 26, "/report": 1, "/": 1}


def test_words_still_count_together_after_a_release_has_made_them_slow():
    fast = [row(f"/search/{letter}") for letter in string.ascii_lowercase]
    slow = [replace(row(f"/search/{word}", milliseconds=900), source="next") for word in ("red", "blue", "green")]
    assert {each.path for each in merged(fast + slow, folded_names(fast + slow, 1000))} == {"/search/*"}


def test_the_number_of_paths_has_a_limit_and_no_request_is_lost():
    rows = [row(f"/{a}/{b}/{c}", 3) for a in "abcdef" for b in "abcdef" for c in "abcdef"]
    assert requests_by_path([*rows, row("/shop", 9)], 2) == {"/shop": 9, "/a/a/a": 3, "/*": 215 * 3}


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("percent", [50, 95])
def test_percentiles_of_added_histograms_are_within_five_percent(seed, percent):
    chance = random.Random(seed)
    times = [round(chance.lognormvariate(seed * 2, 1.5)) for _ in range(2000)]
    timing = total(timing_of(Sample(1, False, each) for each in part) for part in (times[:300], times[300:]))
    exact = sorted(times)[math.ceil(len(times) * percent / 100) - 1]
    assert percentile_milliseconds(timing, percent) == pytest.approx(exact, rel=0.05)


def test_a_sample_stands_for_others_and_a_stream_has_no_time():
    timing = timing_of([Sample(99, False, 3), Sample(1, True, 900), Sample(1, False, None)])
    assert (timing.requests, timing.errors, timing.milliseconds) == (101, 1, 1197)
    assert percentile_milliseconds(timing, 95) == 3
    assert percentile_milliseconds(timing_of([Sample(1, False, None)]), 95) is None


@pytest.mark.parametrize(
    ("times", "slowdown"),
    [
        ({"4": 900, "3": 10, "1": 10}, ("4", 10)),
        ({"4": 900, "3": 850, "2": 950, "1": 10}, ("2", 10)),
        ({"4": 900, "3": 900}, ("3", None)),
        ({"4": 900, "1": 800}, None),
        ({"4": 12, "3": 3}, None),
        ({"4": 10, "3": 900, "1": 10}, None),
        ({}, None),
    ],
)
def test_the_release_since_which_a_path_is_slow(times, slowdown):
    found = slowdown_of(["4", "3", "2", "1"], {name: timed(each) for name, each in times.items()})
    assert found == (slowdown and Slowdown(*slowdown, pytest.approx(900, rel=0.05)))


def test_the_release_before_is_the_last_that_has_timed_the_path():
    assert percentile_before(["3", "2", "1"], {"3": timed(9), "1": timed(7)}) == ("1", 7)
    assert percentile_before(["3"], {"3": timed(9), "4": timed(7)}) is None


def test_a_forgotten_task_belongs_to_the_release_of_its_first_request():
    releases = ServiceReleases(of_tasks={"known": "old"}, beginnings=((100, "old"), (200, "new")))
    asked = [("known", 300), ("gone", 150), ("gone", 250), ("gone", 50), ("", 250)]
    assert [release_of_task(releases, *each) for each in asked] == ["old", "old", "new", "", ""]


def test_memory_grows_since_an_hour_ago_or_since_the_start():
    moved = [ServiceUse(past_memory_bytes={0: 50}), ServiceUse(memory_bytes=80, past_memory_bytes={3000: 70})]
    assert memory_growth(moved, 0) == (30, 0)
    young = ServiceUse(memory_bytes=80, past_memory_bytes={3000: 1, 3030: 40, 3060: 60})
    assert memory_growth([young], 0) == (20, 3060)
    assert memory_growth([ServiceUse(memory_bytes=80, past_memory_bytes={3000: 1})], 0) is None
