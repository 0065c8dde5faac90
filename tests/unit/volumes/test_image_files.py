"""The directories of a volume follow its image until a task changes them."""

import itertools
import shutil

import pytest

from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.image_files import FilledVolume, ImageTree

ONE = {"index": "1", "css/a.css": "1", "css/old.css": "1", "gone/x": "1", "becomes-folder": "1", "db/app.db": "1"}
TWO = {"index": "2", "css/a.css": "2", "new/deep/y": "2", "becomes-folder/z": "2", "db/app.db": "2"}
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
        self.volume().claim("app", self.image(files))

    def volume(self):
        return FilledVolume(self.data, PoolPlaces(self.data.parent))

    def image(self, files):
        layer = self._root / f"layer{next(self._numbers)}"
        put(layer / "w", files)
        return ImageTree(layer.name, (layer,), "/w")

    def follow(self, files, is_overlapping=False, is_in_use=False):
        return self.volume().follow(self.image(files), is_overlapping=is_overlapping, is_in_use=is_in_use)


def test_a_release_and_its_rollback_bring_their_files(tmp_path):
    site = Site(tmp_path, ONE)
    for files in (TWO, ONE, TWO):
        assert (site.follow(files), files_in(site.data)) == ("", files)
    assert not (site.data / "gone").exists()


@pytest.mark.parametrize("name", ["db/app.db", "db/app.db-wal", None])
def test_a_directory_that_a_task_has_changed_is_never_touched(tmp_path, name):
    site = Site(tmp_path, ONE)
    if name:
        put(site.data, {name: "commit"})
    else:
        (site.data / "db/app.db").unlink()
    before = files_in(site.data / "db")
    assert site.follow(TWO) == "db/app.db"
    assert (files_in(site.data / "db"), files_in(site.data / "css")) == (before, {"a.css": "2"})
    site.follow({"index": "3"})
    assert files_in(site.data / "db") == before


def test_a_task_s_own_directory_stays_inside_a_dropped_one(tmp_path):
    site = Site(tmp_path, ONE)
    put(site.data, {"gone/uploads/photo": "own"})
    site.follow(TWO)
    assert files_in(site.data) == TWO | {"gone/uploads/photo": "own"}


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
    assert files_in(site.data) == TWO | {"db/app.db": "commit"}


@pytest.mark.parametrize("later", [{}, {".gitkeep": ""}, {"logo": "1"}])
def test_uploads_that_an_image_has_brought_along_are_never_destroyed(tmp_path, later):
    site = Site(tmp_path, {"2025/customer.jpg": "photo"})
    site.follow(later)
    assert ("2025/customer.jpg" in files_in(site.data)) is ("logo" not in later)
    assert "photo" in files_in(site.data.parent).values()


def test_a_program_whose_top_directory_stays_is_not_mixed_with_the_next(tmp_path):
    one = {"wp-settings.php": "1", "wp-includes/old.php": "1"}
    site = Site(tmp_path, one)
    put(site.data, {".htaccess": "own"})
    assert site.follow({"wp-settings.php": "2", "wp-includes/new.php": "2"}) == "wp-settings.php"
    assert files_in(site.data) == one | {".htaccess": "own"}


def test_dropped_files_stay_while_the_old_tasks_run(tmp_path):
    site = Site(tmp_path, ONE)
    site.follow({"css/a.css": "2"}, is_overlapping=True)
    assert files_in(site.data) == ONE | {"css/a.css": "2"}
    site.follow({"css/a.css": "2"})
    assert files_in(site.data) == {"css/a.css": "2"}


def test_a_database_is_not_replaced_under_its_server(tmp_path):
    site = Site(tmp_path, {"app.db": f"{SQLITE}1", "pg/PG_VERSION": "15", "pg/base/1": "1"})
    two = {"app.db": f"{SQLITE}2", "pg/PG_VERSION": "15", "pg/base/1": "2"}
    assert site.follow(two, is_in_use=True) == "app.db"
    site.follow(two)
    assert files_in(site.data) == two | {"pg/base/1": "1"}


@pytest.mark.parametrize("then", [ONE, TWO])
@pytest.mark.parametrize("copies", range(5))
def test_a_crash_in_the_middle_is_made_good(tmp_path, monkeypatch, copies, then):
    site, copy, count = Site(tmp_path, ONE), shutil.copyfile, itertools.count()

    def crash(*arguments, **options):
        if next(count) == copies:
            raise OSError("no power")
        return copy(*arguments, **options)

    monkeypatch.setattr(shutil, "copyfile", crash)
    with pytest.raises(OSError, match="no power"):
        site.follow(TWO)
    assert (site.follow(then), files_in(site.data)) == ("", then)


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
