"""Which files count as lost, and how long lists are stored."""

import random

import msgspec
import pytest

from shoal.core.build.copies import copied_patterns, is_copied
from shoal.core.effects.harm import is_harmful
from shoal.core.losses import files
from shoal.core.losses.contexts import context_losses
from shoal.core.losses.files import Comparison, LocalFiles
from shoal.core.losses.generated import is_leftover
from shoal.core.losses.listings import file_changes, shortened
from shoal.core.losses.moved_mounts import files_before_move
from shoal.core.losses.storing import is_worth_recording, within_limits
from shoal.model.containers.release_sources import Edit, ReleaseSources, SourceFiles
from shoal.model.deployments import LiveRelease, ProjectOrigin
from shoal.model.stacks.effects import CI_SENDER

LIVE = LiveRelease(author="ann", sources=ReleaseSources(sender="ann"))
OTHER, OWN, LATER = Comparison(LIVE, "bob"), Comparison(LIVE, "ann"), Comparison(LIVE, "bob", is_same_commit=False)
SAME_JOB = Comparison(LiveRelease(sources=ReleaseSources(sender=CI_SENDER)), CI_SENDER)
NEXT_JOB = SAME_JOB._replace(is_same_commit=False)
MENTION, REFUSE = False, True


def having(paths, **fields):
    return SourceFiles(digests=dict.fromkeys(paths.split(), "1"), **fields)


KEY, DRAFT = having("m/key", ignored=("m/key",)), having("m/draft", untracked=("m/draft",))
DIST = having("m/d/a.js m/d/page m/d/index", ignored=("m/d/",))
STALE = having("m/d/app-1f2e3d4c.js m/d/app-B_x9-kQa.js m/d/app.settings.js", ignored=("m/d/",))


@pytest.mark.parametrize(
    ("deployed", "here", "comparison", "expected"),
    [
        (having("m/a"), LocalFiles(having("")), OTHER, [(MENTION, "./m/a")]),
        (having("m/a m/b"), LocalFiles(having(""), {"m/a": "1"}), LATER, [(MENTION, "./m/a")]),
        (having("m/a"), LocalFiles(having(""), {}), OTHER, [(MENTION, "./m/a")]),
        (having("m/a"), LocalFiles(having("", unfetched={"m/a": files.SPARSE}), {"m/a": "1"}), OTHER, []),
        (KEY, LocalFiles(having("m/key")), OTHER, []),
        (KEY, LocalFiles(having("")), OTHER, [(REFUSE, "./m/key")]),
        (KEY, LocalFiles(having("")), OWN, [(REFUSE, "./m/key")]),
        (KEY, LocalFiles(having("m/new.js")), LATER, [(REFUSE, "./m/key")]),
        (KEY, LocalFiles(having(""), given_up=["m/key"]), OTHER, []),
        (KEY, LocalFiles(having("", unfetched={"m/": files.SUBMODULE})), OTHER, []),
        (having("m/ m2", ignored=("m/key",)), LocalFiles(having("m/a m2")), OTHER, [(REFUSE, "./m/key")]),
        (DRAFT, LocalFiles(having("")), OTHER, [(REFUSE, "./m/draft")]),
        (DRAFT, LocalFiles(having("")), OWN, [(MENTION, "./m/draft")]),
        (DRAFT, LocalFiles(having("")), OTHER._replace(committed_since={"m/draft": {"0"}}), [(MENTION, "./m/draft")]),
        (DIST, LocalFiles(having("")), OWN, [(REFUSE, "./m/d/")]),
        (DIST, LocalFiles(having("m/d/b.js m/d/page m/d/index")), OTHER, [(MENTION, "./m/d/a.js")]),
        (DIST, LocalFiles(having("m/d/b.js m/d/index")), OTHER, [(MENTION, "./m/d/a.js")]),
        (
            STALE,
            LocalFiles(having("m/d/app-B_x9-kQa.js m/d/app.settings.js")),
            OTHER,
            [(MENTION, "./m/d/app-1f2e3d4c.js")],
        ),
        (
            STALE,
            LocalFiles(having("m/d/app-B_x9-kQa.js")),
            OTHER,
            [(REFUSE, "./m/d/app.settings.js"), (MENTION, "./m/d/app-1f2e3d4c.js")],
        ),
        (having("m/l/a.log", ignored=("m/l/",)), LocalFiles(having("")), OTHER, [(MENTION, "./m/l/a.log")]),
        (having("m/l/a.log m/l/key", ignored=("m/l/",)), LocalFiles(having("")), OTHER, [(REFUSE, "./m/l/")]),
        (DIST, LocalFiles(having("m/d/a.js m/d/index")), LATER, [(REFUSE, "./m/d/page")]),
        (DIST, LocalFiles(having("m/d/a.js m/d/index m/d/new")), LATER, [(REFUSE, "./m/d/page")]),
        (DIST, LocalFiles(having("m/d/a.js m/d/index")), SAME_JOB, [(REFUSE, "./m/d/page")]),
        (DIST, LocalFiles(having("m/d/a.js m/d/index")), NEXT_JOB, [(MENTION, "./m/d/page")]),
        (DRAFT, LocalFiles(having("")), NEXT_JOB, [(REFUSE, "./m/draft")]),
        (DIST, LocalFiles(having("m/d/a.js m/d/index m/d/new")), OTHER, [(REFUSE, "./m/d/page")]),
        (DIST, LocalFiles(having("m/d/a.js m/d/index")), OWN, [(MENTION, "./m/d/page")]),
        (
            having("m/a"),
            LocalFiles(having(""), is_missing=True),
            LATER,
            [(REFUSE, "the files of ./m"), (MENTION, "./m/a")],
        ),
        (having("m/a"), LocalFiles(having(""), {}, is_missing=True), LATER, [(MENTION, "./m/a")]),
    ],
)
def test_files_of_a_mount(deployed, here, comparison, expected):
    losses = files.mount_losses("m", deployed, here, comparison)
    assert [(is_harmful(loss), loss.text.removeprefix("Removes ").partition(",")[0]) for loss in losses] == expected


@pytest.mark.parametrize(
    ("here", "comparison", "is_undone"),
    [
        (LocalFiles(having("a"), {"a": "old"}), OTHER, True),
        (LocalFiles(having("a"), {"a": "old"}), OWN, False),
        (LocalFiles(having("a"), {"a": "old"}), NEXT_JOB, True),
        (LocalFiles(having("a"), {"a": "key"}), OTHER, False),
        (LocalFiles(having("a"), {"a": "later"}), OTHER, True),
        (LocalFiles(having("a"), {"a": "later"}), OTHER._replace(committed_since={"a": {"key"}}), False),
        (LocalFiles(having("a", edits={"a": Edit(committed="old", deployed="mine")}), {"a": "mine"}), OTHER, True),
        (LocalFiles(having(""), {}), OTHER, False),
        (LocalFiles(having("a")), OTHER, False),
        (LocalFiles(SourceFiles(digests={"a": "2"})), OTHER, True),
    ],
)
def test_an_uncommitted_change(here, comparison, is_undone):
    deployed = having("a", edits={"a": Edit(committed="old", deployed="key")})
    assert list(files.undone_edits(deployed, here, comparison)) == ["a"] * is_undone


def test_a_stored_release_without_a_sender_knows_its_clone():
    assert Comparison(LiveRelease(sources=ReleaseSources(checkout_id="ann")), "ann").is_own


@pytest.mark.parametrize(
    ("deployed", "here", "command"),
    [
        (having("a.png"), having("a.png", unfetched={"a.png": files.LFS}), "git lfs pull"),
        (having("i/"), having("i/a.png", unfetched={"i/a.png": files.LFS}), "git lfs pull"),
        (having("a.png", unfetched={"a.png": files.LFS}), having("a.png", unfetched={"a.png": files.LFS}), None),
        (having(""), having("a.png", unfetched={"a.png": files.LFS}), "git lfs pull"),
        (having("a.png"), having("b.png", unfetched={"b.png": files.LFS}), "git lfs pull"),
        (having("t/a"), having("", unfetched={"t/": files.SUBMODULE}), "git submodule"),
        *(
            (
                having("t/a", submodules={"t/": commit}),
                having("t/a", submodules={"t/": "old"}, unfetched={"t/": files.OUTDATED_SUBMODULE}),
                command,
            )
            for commit, command in (("new", "git submodule"), ("old", None))
        ),
    ],
)
@pytest.mark.parametrize("git_ids", [None, {}])
def test_what_is_unfetched_counts_unless_it_is_so_in_production(deployed, here, command, git_ids):
    losses = files.unfetched_losses(files.unfetched_files(deployed, LocalFiles(here, git_ids)))
    assert [command in loss.remedy for loss in losses] == ([True] if command else [])


def test_an_ignored_file_of_a_context_counts_if_it_is_copied():
    dockerfile = 'FROM a\ncopy --chown=1 ./app \\\n *.ini /\nCOPY --from=b other /\nADD ["/${DIR}.d", "/etc"]'
    paths = ["app/local.py", "a.ini", "conf.d/key", "other/key", "etc"]
    assert [path for path in paths if is_copied(path, copied_patterns(dockerfile, {}))] == paths[:3]
    for dockerfile in ("COPY . .", "RUN --mount=target=. make", "RUN --mount=type=bind,source=a/key,target=/k make"):
        assert is_copied("a", copied_patterns(dockerfile, {}))
    assert not copied_patterns("RUN --mount=type=cache,target=/a --mount=from=b,target=/b make", {})
    assert [is_harmful(loss) for loss in context_losses(KEY, LocalFiles(having("")), OTHER)] == [REFUSE]
    assert not list(context_losses(DRAFT, LocalFiles(having("")), OWN))


def test_a_list_can_be_shortened_in_steps():
    whole = {f"a/{folder}/{number}": "1" for folder in "bc" for number in range(9)}
    assert shortened(shortened(whole, 150), 20) == shortened(whole, 20)


def test_a_list_without_folders_stays_small_too():
    flat = SourceFiles(digests={f"picture-{number}.jpg": "12345678" for number in range(20_000)})
    assert len(msgspec.msgpack.encode(within_limits(ReleaseSources(mounts={".": flat})))) < 120_000


def test_leftovers():
    paths = ["a/__pycache__/b.pyc", ".a.swp", "a/settings.py"]
    assert list(map(is_leftover, paths)) == [True, True, False]


@pytest.mark.parametrize("max_characters", [0, 100, 700, 3000, 10**6])
def test_a_shortened_list_still_shows_where_something_has_changed(max_characters):
    chance = random.Random(max_characters)
    folders = ["/".join(chance.choices("abcd", k=chance.randint(0, 3))) for _ in range(300)]
    whole = {f"{folder}/{number}".lstrip("/"): "1" for number, folder in enumerate(folders) if folder or number < 3}
    stored = shortened(shortened(whole, 2 * max_characters), max_characters)
    assert sum(len(path) + 8 for path in stored) <= max(max_characters, 100)
    assert file_changes(stored, whole) == ([], [], [])
    path = chance.choice(list(whole))
    (changed,) = file_changes(stored, whole | {path: "2"}).changed
    assert path.startswith(changed)


def test_the_largest_mount_fits_into_the_log_and_leaves_a_small_one_whole():
    large = {f"app/vendor/{number % 900}/{number}.php": "12345678" for number in range(20_000)} | {"app/index.php": "1"}
    mounts = {"app": SourceFiles(digests=large, ignored=tuple(large), unfetched=dict.fromkeys(large, "lfs")), "m": KEY}
    stored = within_limits(ReleaseSources(mounts=mounts))
    assert len(msgspec.msgpack.encode(stored)) < 120_000
    assert (stored.mounts["m"], stored.mounts["app"].digests["app/index.php"]) == (KEY, "1")


@pytest.mark.parametrize(
    ("deployed", "is_news"),
    [(None, False), (ReleaseSources(checkout_id="other"), False), (ReleaseSources(mounts={"m": DRAFT}), True)],
)
def test_a_deployment_without_changes_is_recorded_only_for_other_sources(deployed, is_news):
    assert is_worth_recording(LiveRelease(sources=deployed), ReleaseSources(), ProjectOrigin()) == is_news


@pytest.mark.parametrize(("sources", "is_news"), [(ReleaseSources(), False), (ReleaseSources(mounts={"m": KEY}), True)])
def test_a_release_without_sources_is_recorded_anew_if_a_clone_would_lack_something(sources, is_news):
    assert is_worth_recording(LiveRelease(number=1), sources, ProjectOrigin()) == is_news


@pytest.mark.parametrize(
    ("count", "comparison", "expected"),
    [(3000, OTHER, []), (2999, OTHER, [REFUSE]), (2999, LATER, [REFUSE]), (1, LATER, [REFUSE]), (1, OWN, [])],
)
def test_a_folder_that_is_too_large_to_be_listed_is_counted(count, comparison, expected):
    paths = [f"m/media/a-picture-with-a-long-name-{number}.jpg" for number in range(3000)]
    sources = ReleaseSources(mounts={"m": having(" ".join([*paths, "m/media/1f2e.js"]), ignored=("m/media/",))})
    deployed = within_limits(within_limits(sources)).mounts["m"]
    assert list(deployed.digests) == ["m/media/"]
    losses = files.mount_losses("m", deployed, LocalFiles(having(" ".join(paths[:count]))), comparison)
    assert [is_harmful(loss) for loss in losses] == expected


@pytest.mark.parametrize(
    ("name", "paths", "ignored"),
    [
        (".", "", ("m/key", "m/d/")),
        ("m/d/inner", "", ("m/d/inner/",)),
        ("new", "new/a", ("new/key", "new/d/")),
        ("../new", "../new/a", ("../new/key", "../new/d/")),
        ("other", "other/b", None),
    ],
)
def test_a_mount_under_another_name(name, paths, ignored):
    retired = {"m": having("m/a m/key m/d/inner/x", ignored=("m/key", "m/d/"))}
    before = files_before_move(name, paths.split(), retired)
    assert (before and before.ignored) == ignored
