"""Single files come back, replaced data stays, and Redis is saved, while the tasks keep running."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from tests.system.debian_images import DATABASE_PACKAGES, SEARCH_PATH, root_filesystem
from tests.system.lab import running_lab
from tests.system.volumes.ledger import QUICK, create_db, create_repository, files_of, listed, refusal, task_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def cover_all(manager, directory: Path) -> None:
    (directory / "repository").mkdir()
    create_repository(manager, "backups", directory / "repository")
    manager.shoal("swarm", "update", "--backup-repository", "backups")


def test_a_file_comes_back_and_replaced_data_stays(tmp_path: Path) -> None:
    with running_lab(2, 0) as lab:
        follower, home = lab.node("m2"), lab.node("m1")
        cover_all(follower, tmp_path)
        task = create_db(follower, "--constraint", "node.hostname==m1")
        photos = files_of(home) / "2026" / "photos"
        photos.mkdir(parents=True)
        for name in ("a[1]*.jpg", "b.jpg", "c.jpg"):
            (photos / name).write_text(name)
        for path in (photos.parent, photos, *photos.iterdir()):
            os.chown(path, 33, 44)
        follower.shoal("volume", "backup", "data")

        shutil.rmtree(photos.parent)
        follower.shoal("volume", "restore", "--path", "/data/2026/photos/a[1]*.jpg", "data")
        assert [path.name for path in photos.iterdir()] == ["a[1]*.jpg"]
        owners = {(path.stat().st_uid, path.stat().st_gid) for path in (photos.parent, photos, *photos.iterdir())}
        assert owners == {(33, 44)}

        (photos / "b.jpg").write_text("edited")
        (photos / "new.jpg").write_text("new.jpg")
        said = follower.shoal("volume", "restore", "--path", "2026/photos/", "data").stdout
        assert [path.read_text() for path in sorted(photos.iterdir())] == ["a[1]*.jpg", "b.jpg", "c.jpg", "new.jpg"]
        kept = Path(said.partition(" stay there in ")[2].split()[0])
        assert [path.read_text() for path in kept.rglob("*.jpg")] == ["edited"]
        assert "Nothing has changed" in follower.shoal("volume", "restore", "--path", "2026", "data").stdout
        assert "has no 2026/photo:" in refusal(follower, "volume", "restore", "--path", "2026/photo", "data")
        assert "name a file or folder inside" in refusal(follower, "volume", "restore", "--path", "../x", "data")
        assert task_of(follower)["ID"] == task["ID"]

        assert "shoal volume rm --replaced data" in follower.shoal("volume", "restore", "data").stdout
        assert sum("kept until volume rm --replaced" in row["Status"] for row in listed(follower)) == 2
        assert "shoal volume rm --node m1 data" in refusal(follower, "volume", "rm", "data")
        follower.shoal("volume", "rm", "--replaced", "data")
        assert (len(listed(follower)), kept.exists(), (photos / "b.jpg").exists()) == (1, False, True)
        assert "no replaced copy" in refusal(follower, "volume", "rm", "--replaced", "data")


@pytest.mark.parametrize(
    ("options", "keeps_file"), [('--port 7000 --requirepass "$WORD"', True), ('--port 7000 --save ""', False)]
)
def test_redis_is_told_to_save(tmp_path: Path, options: str, keeps_file: bool) -> None:
    with running_lab(1, 0) as lab:
        node = lab.node("m1")
        cover_all(node, tmp_path)
        node.docker("import", "--change", SEARCH_PATH, str(root_filesystem(DATABASE_PACKAGES)), "databases")
        flags = ("--name=db", "--init", "--mount=src=data,dst=/data", "--env=WORD=two words")
        node.docker(
            "service", "create", *QUICK, *flags, "databases", "sh", "-c", f"exec redis-server --dir /data {options}"
        )
        task = task_of(node)

        def ask(*words: str) -> str:
            client = ("redis-cli", "-p", "7000", "-a", "two words")
            return node.docker("exec", "db.1", *client, *words, check=False).stdout.strip()

        wait_for(lambda: ask("set", "order", "1") == "OK", "Redis answers")
        assert "Warning" not in node.shoal("volume", "backup", "data").stderr
        assert (task_of(node)["ID"], (files_of(node) / "dump.rdb").exists()) == (task["ID"], keeps_file)
        ask("set", "order", "2")
        node.shoal("volume", "restore", "data")
        wait_for(lambda: ask("get", "order") == "1", "Redis has the saved key")
