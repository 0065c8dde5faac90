"""Which builds repeat an earlier one."""

from __future__ import annotations

import pytest

from shoal.core.build.classic import Progress, read_request
from shoal.core.build.repeats import MAX_KEPT, Built, RecentBuilds, bases_of, key_of

DIGEST, OTHER = f"sha256:{'a' * 64}", f"sha256:{'b' * 64}"
BASE = "docker.io/library/base:latest"
IMAGES = {BASE: DIGEST, "docker.io/library/unused:1": OTHER}
BUILT = Built(image_id=OTHER, dockerfile="FROM base", steps=(), bases={BASE: DIGEST})


def test_names_and_quietness_are_no_part_of_the_key() -> None:
    plain = key_of(read_request({}), DIGEST)
    assert plain is not None
    assert key_of(read_request({"t": ("app",), "q": ("1",)}), DIGEST) == plain
    assert key_of(read_request({}), OTHER) != plain
    assert key_of(read_request({"target": ("test",)}), DIGEST) != plain


@pytest.mark.parametrize(
    "query", [{"nocache": "1"}, {"pull": "1"}, {"remote": "https://example.com/"}, {"outputs": '[{"Type": "tar"}]'}]
)
def test_some_builds_are_never_repeats(query: dict[str, str]) -> None:
    assert key_of(read_request({name: (text,) for name, text in query.items()}), DIGEST) is None


def test_the_bases_of_a_build_are_found_in_its_steps() -> None:
    steps = (
        "[internal] load remote build context",
        "copy /context /",
        f"[internal] load metadata for {BASE}",
        f"[first 1/4] FROM {BASE}@{DIGEST}",
        "[first 2/4] RUN wget https://example.com/\necho done",
        "[first 3/4] ADD --chown=1:1 a.tar /a",
        "[first 4/4] ONBUILD COPY . /app",
        "exporting to image",
    )
    assert bases_of(steps, IMAGES) == {BASE: DIGEST}


@pytest.mark.parametrize(
    "step",
    [
        "[internal] load metadata for docker.io/library/python:3",
        f"[1/2] FROM {BASE}@{OTHER}",
        "[1/2] FROM UPPER",
        "[2/2] ADD https://example.com/latest.tar /",
        "[2/2] ONBUILD ADD --keep-git-dir git@example.com:app.git /",
        "[2/2] ADD $URL /",
        "resolve image config for docker-image://docker.io/docker/dockerfile:1",
        "something of a later BuildKit",
    ],
)
def test_a_build_that_may_reach_out_is_not_repeated(step: str) -> None:
    assert bases_of((f"[1/2] FROM {BASE}", step), IMAGES) is None


def test_a_build_is_recalled_while_its_bases_are_the_same() -> None:
    recent = RecentBuilds()
    recent.remember(("a", ()), BUILT, recent.era)
    assert recent.recall(("a", ()), IMAGES) == BUILT
    assert recent.recall(("b", ()), IMAGES) is None
    assert recent.recall(("a", ()), {BASE: OTHER}) is None
    assert recent.recall(("a", ()), {}) is None


def test_a_build_during_which_the_cache_changed_is_not_kept() -> None:
    recent = RecentBuilds()
    era = recent.era
    recent.remember(("before", ()), BUILT, era)
    recent.forget()
    recent.remember(("during", ()), BUILT, era)
    assert recent.recall(("before", ()), IMAGES) is recent.recall(("during", ()), IMAGES) is None


def test_only_the_latest_builds_are_kept() -> None:
    recent = RecentBuilds()
    for number in range(MAX_KEPT + 1):
        recent.remember((str(number), ()), BUILT, recent.era)
    assert recent.recall(("0", ()), IMAGES) is None
    assert recent.recall(("1", ()), IMAGES) == BUILT


def test_a_repeat_shows_its_steps_as_cached() -> None:
    progress = Progress(read_request({}), "FROM base\nRUN true\n")
    lines = progress.repeat(("copy /context /", f"[1/2] FROM {BASE}", "[2/2] RUN true"))
    assert [line["stream"] for line in lines] == [
        "Step 1/2 : FROM base\n",
        "Step 2/2 : RUN true\n",
        " ---> Using cache\n",
    ]
