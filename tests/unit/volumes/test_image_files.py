"""The files of a volume follow its image until a task changes them, and no image removes one."""

import itertools
import os
import shutil
from pathlib import PurePath

import pytest

from shoal.core.data.volumes.image_files import directory_mark_for
from shoal.core.status.doctor.diagnosis import examine_dropped_files
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.image_files import FilledVolume, ImageTree

ONE = {"index": "1", "css/a.css": "1", "css/old.css": "1", "gone/x": "1", "db/app.db": "1"}
TWO = {"index": "2", "css/a.css": "2", "new/deep/y": "2", "db/app.db": "2"}
SQLITE = "SQLite format 3\0"


def put(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def files_in(root):
    return {str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()}


class Site:
    def __init__(self, root, files):
        self._root, self._numbers, self.data = root, itertools.count(), root / "volume" / "_data"
        put(self.data, files)
        image = self.image(files)
        self.volume().claim("app", image)
        self.volume().follow(image)

    def volume(self):
        return FilledVolume(self.data, PoolPlaces(self.data.parent))

    def image(self, files):
        layer = self._root / f"layer{next(self._numbers)}"
        put(layer / "w", files)
        return ImageTree(layer.name, (layer,), "/w")

    def follow(self, files):
        return self.volume().follow(self.image(files))


def test_a_release_and_its_rollback_bring_their_files_and_remove_none(tmp_path):
    site = Site(tmp_path, ONE)
    for files in (TWO, ONE, TWO):
        assert (site.follow(files), files_in(site.data)) == ("", ONE | TWO | files)


def test_a_written_file_hides_nothing_else(tmp_path):
    site, written = Site(tmp_path, ONE), {"sitemap.xml": "own", "css/own.css": "own"}
    put(site.data, written)
    assert (site.follow(TWO), files_in(site.data)) == ("", ONE | TWO | written)


@pytest.mark.parametrize("name", ["css/a.css", "new/deep/y"], ids=["changed", "added"])
def test_what_a_task_has_written_stays_and_is_named(tmp_path, name):
    site = Site(tmp_path, ONE)
    put(site.data, {name: "own"})
    for _ in range(2):
        assert (site.follow(TWO), files_in(site.data)) == (name, ONE | TWO | {name: "own"})
        site.follow(ONE)


def test_what_a_task_has_removed_does_not_come_back(tmp_path):
    site = Site(tmp_path, ONE)
    (site.data / "index").unlink()
    shutil.rmtree(site.data / "css")
    assert site.follow(TWO) == "index"
    assert {"index", "css/a.css"}.isdisjoint(files_in(site.data))


def test_a_file_that_returns_to_the_image_is_replaced(tmp_path):
    site = Site(tmp_path, ONE)
    site.follow(TWO)
    assert site.follow({"gone/x": "3"}) == ""
    assert files_in(site.data)["gone/x"] == "3"


@pytest.mark.parametrize(("one", "two"), [("docs", "docs/index"), ("docs/index", "docs")])
def test_a_file_and_a_directory_never_replace_each_other(tmp_path, one, two):
    site = Site(tmp_path, {one: "1"})
    assert (site.follow({two: "2"}), files_in(site.data)) == (two, {one: "1"})


@pytest.mark.parametrize("is_on_another_node", [False, True])
def test_a_restored_volume_follows_the_present_image(tmp_path, is_on_another_node):
    site = Site(tmp_path, ONE)
    site.follow(ONE)
    put(site.data, {"db/app.db": "commit"})
    shutil.copytree(site.data, tmp_path / "snapshot")
    site.follow(TWO)
    site.data.rename(tmp_path / "replaced")
    (tmp_path / "snapshot").rename(site.data)
    if is_on_another_node:
        (site.data.parent / "image-files.json").unlink()
        site.volume().claim("app", site.image(TWO))
    site.follow(TWO)
    assert files_in(site.data) == ONE | TWO | {"db/app.db": "commit"}


@pytest.mark.parametrize("later", [{}, {".gitkeep": ""}, {"logo": "1"}])
def test_uploads_that_an_image_has_brought_along_stay(tmp_path, later):
    site = Site(tmp_path, {"2025/customer.jpg": "photo"})
    site.follow(later)
    assert files_in(site.data) == {"2025/customer.jpg": "photo"} | later


@pytest.mark.parametrize(
    "database",
    [{"db/app.db": f"{SQLITE}1"}, {"db/app.db-wal": "commit"}, {"db/PG_VERSION": "15"}],
    ids=["unchanged", "log", "server"],
)
def test_a_directory_with_a_database_is_never_touched(tmp_path, database):
    site = Site(tmp_path, ONE | {name: text for name, text in database.items() if name in ONE})
    put(site.data, database)
    before = files_in(site.data / "db")
    assert site.follow(TWO | {"db/seed": "2", "db/base/1": "2"}) == "db/app.db"
    assert (files_in(site.data / "db"), files_in(site.data)["index"]) == (before, "2")


def test_a_snapshot_of_0_9_follows_by_the_marks_of_its_directories(tmp_path):
    site = Site(tmp_path, TWO)
    site.data.rename(tmp_path / "replaced")
    put(site.data, {"index": "1"})
    digests = site.image({"index": "1"}).digests()
    os.setxattr(site.data, "user.shoal.image-files", directory_mark_for(".", digests["."]))
    os.setxattr(site.data, "user.shoal.image", b"earlier")
    assert (site.follow(TWO), files_in(site.data)) == ("", TWO)


def test_the_files_that_0_9_has_put_aside_are_named():
    folders = map(PurePath, ("/data/volumes/static/dropped/1", "/data/volumes/static/dropped/2"))
    (result,) = examine_dropped_files(folders)
    assert result.text.endswith("put them in /data/volumes/static/dropped")


@pytest.mark.parametrize("then", [ONE, TWO])
@pytest.mark.parametrize("copies", range(4))
def test_a_crash_in_the_middle_is_made_good(tmp_path, monkeypatch, copies, then):
    site, copy, count = Site(tmp_path, ONE), shutil.copyfile, itertools.count()

    def crash(*arguments, **options):
        if next(count) == copies:
            raise OSError("no power")
        return copy(*arguments, **options)

    monkeypatch.setattr(shutil, "copyfile", crash)
    with pytest.raises(OSError, match="no power"):
        site.follow(TWO)
    assert site.follow(then) == ""
    assert files_in(site.data).items() >= then.items()


def test_no_link_in_the_volume_is_followed(tmp_path):
    site, outside = Site(tmp_path, ONE), tmp_path / "outside"
    (site.data / "css").rename(outside)
    (site.data / "css").symlink_to(outside)
    site.follow(TWO)
    assert files_in(outside) == {"a.css": "1", "old.css": "1"}


def test_only_the_images_that_have_filled_a_volume_own_it(tmp_path):
    site = Site(tmp_path, ONE)
    for owner, files in (("worker", ONE), ("nginx", {"index": "Welcome"}), ("reader", {})):
        site.volume().claim(owner, site.image(files))
    assert site.volume().ledger.owners == ("app", "worker")
