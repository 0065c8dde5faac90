"""The how-tos about data, run as they are printed, with real databases. `test_shop_data.py` recovers from nothing."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass
from pathlib import Path

import pytest

from shoal.lab.node import LabNode
from tests.system.daemon import write_shoal_program
from tests.system.debian_images import DATABASE_PACKAGES, SEARCH_PATH, import_stand_in, root_filesystem
from tests.system.lab import running_lab
from tests.system.test_docs import DOCS, blocks
from tests.system.volumes.ledger import QUICK, listed
from tests.system.volumes.test_shop_data import run_block
from tests.waiting import wait_for

pytestmark = pytest.mark.root

# without a key, so that a row which is loaded twice shows
INSERT = "'create table if not exists orders (number int); insert into orders values ({})'"
SELECT = "'select number from orders order by 1'"
# what the pages set with `service update`; a deployment that lacked it would be refused
SET_BY_HAND = "services: {db: {deploy: {labels: {shoal.stateful: 'true', shoal.stateful.on-drain: wait}}}}"
# like the public image, it creates the database and sets the password in an empty data directory
MARIADB = """
set -e
mkdir -p /run/mysqld
if [ ! -d /data/mysql ]; then
  mariadb-install-db --no-defaults --datadir=/data --skip-name-resolve --force --skip-test-db
  echo "create database $MARIADB_DATABASE;" >/tmp/setup
  echo "alter user root@localhost identified by '$MARIADB_ROOT_PASSWORD';" >>/tmp/setup
  setup=--init-file=/tmp/setup
fi
exec mariadbd --no-defaults --user=root --datadir=/data $setup
"""


@dataclass(frozen=True)
class Database:
    """Lines for a shell in the task. Without a `server`, the stack of "Run a database" is deployed."""

    client: str
    server: str = ""
    insert: str = INSERT
    select: str = SELECT


DATABASES = {
    "PostgreSQL": Database("psql -U postgres -Atc"),
    "MariaDB": Database('mariadb -p"$MARIADB_ROOT_PASSWORD" shop -Ne', MARIADB),
    "Redis": Database(
        "redis-cli -e",
        "touch /data/users; exec redis-server --dir /data --appendonly yes --aclfile /data/users",
        "rpush orders {}",
        "lrange orders 0 -1",
    ),
    "SQLite": Database("sqlite3 /data/shop.db", "exec sleep 9999"),
}
# a line that makes a second database with a user of its own, and one with which that user reads 7 from it
SECOND_DATABASES = {
    "PostgreSQL": (
        """psql -U postgres -c "create role author login password 'word'" -c 'create database blog owner author' &&
        psql -U author blog -c 'create table posts as select 7'""",
        "PGPASSWORD=word psql -h db -U author blog -Atc 'select * from posts'",
    ),
    "MariaDB": (
        """mariadb -p"$MARIADB_ROOT_PASSWORD" -e "create database blog; create table blog.posts as select 7;
        create role reader; grant select on blog.posts to reader; create user author identified by 'word';
        grant reader to author; set default role reader for author" """,
        "mariadb -uauthor -pword -Ne 'select * from blog.posts'",
    ),
    "Redis": (
        "redis-cli -n 3 set posts 7 && redis-cli acl setuser author on '>word' '~*' +@all && redis-cli -e acl save",
        "printf 'auth author word\\nget posts' | redis-cli -n 3 | grep -vx OK",
    ),
    "SQLite": ("sqlite3 /data/blog.db 'create table posts as select 7'", "sqlite3 /data/blog.db 'select * from posts'"),
}


def printed(page: str, language: str, heading: str = "") -> list[str]:
    text = (DOCS / "how-to" / f"{page}.md").read_text()
    if heading:
        text = text.split(f"# {heading}\n")[1].partition("\n#")[0]
    found = re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    assert found, (page, language, heading)
    return found


class Reader:
    """Somebody with a database `shop_db` that has order 1, and a file `backups.env`."""

    def __init__(self, manager: LabNode, directory: Path, database: Database) -> None:
        self._manager, self._directory, self._database = manager, directory, database
        for name in ("bin", "repository"):
            (directory / name).mkdir()
        write_shoal_program(directory / "bin")
        (directory / "backups.env").write_text(f"RESTIC_REPOSITORY={directory}/repository\nRESTIC_PASSWORD=a phrase\n")
        if database.server:
            manager.docker("import", "--change", SEARCH_PATH, str(root_filesystem(DATABASE_PACKAGES)), "databases")
            flags = ("--name=shop_db", "--init", "--mount=src=shop_data,dst=/data")
            variables = ("--env=MARIADB_ROOT_PASSWORD=two words", "--env=MARIADB_DATABASE=shop")
            manager.docker("service", "create", *QUICK, *flags, *variables, "databases", "sh", "-c", database.server)
        else:
            import_stand_in(manager, "postgres:17")
            (directory / "compose.yaml").write_text(printed("run-a-database", "yaml")[0])
            self.run("echo secret >db_password; shoal stack deploy -c compose.yaml --wait shop")
        self.order(1)

    def run(self, *lines: str) -> None:
        run_block(self._manager, self._directory, "\n".join(lines))

    def order(self, number: int) -> None:
        self._ask(self._database.insert.format(number))

    def orders(self) -> list[int]:
        return [int(word) for word in self._ask(self._database.select).split()]

    def _ask(self, question: str) -> str:
        return self.in_task(f"{self._database.client} {question}")

    def in_task(self, line: str) -> str:
        def answer():
            done = self._manager.docker("exec", "shop_db.1", "sh", "-c", line, check=False)
            return done if done.returncode == 0 else print(done.stderr)

        return wait_for(answer, f"the database answers {line}", 90).stdout


def test_running_moving_and_backing_up_postgresql(tmp_path: Path) -> None:
    with running_lab(managers=1, workers=0) as lab:
        manager = lab.node("m1")
        reader = Reader(manager, tmp_path, DATABASES["PostgreSQL"])
        lab.add_manager()
        reader.run(*(each for each in printed("run-a-database", "text") if each.startswith(("shoal ", "docker "))))
        reader.order(2)
        reader.run(*printed("move-a-volume", "sh"))
        assert reader.orders() == [1, 2]
        for block in printed("back-up-volumes", "sh"):
            if "restore shop_data" in block:
                reader.order(3)
            reader.run(block)
        assert reader.orders() == [1, 2]

        # what its reader does next
        (tmp_path / "labels.yaml").write_text(printed("back-up-volumes", "yaml")[0])
        (tmp_path / "kept.yaml").write_text(SET_BY_HAND)
        reader.run("shoal stack deploy -c compose.yaml -c labels.yaml -c kept.yaml --wait shop")
        reader.run("docker service scale shop_db=0")
        for node in lab.nodes:
            node.docker("container", "prune", "--force")
            node.docker("volume", "prune", "--all", "--force")
        reader.run("docker service scale shop_db=1", "shoal volume backup shop_data")
        lab.node(listed(manager, "shop_data")[0]["Node"]).reboot()
        assert reader.orders() == [1, 2]


@pytest.mark.parametrize("name", DATABASES)
def test_a_recipe_brings_back_exactly_what_was_saved(tmp_path: Path, name: str) -> None:
    *saving, restoring = "".join(printed("back-up-a-database", "text", name)).splitlines()
    with running_lab(managers=1, workers=0) as lab:
        reader = Reader(lab.node("m1"), tmp_path, DATABASES[name])
        creating, reading = SECOND_DATABASES[name]
        reader.in_task(creating)
        reader.run("docker secret create backups backups.env", *saving)
        reader.order(2)
        assert reader.orders() == [1, 2]
        reader.run(restoring)
        assert reader.orders() == [1]
        assert reader.in_task(reading) == "7\n"


def test_postgresql_with_its_own_user_gets_a_new_version_by_a_dump(tmp_path: Path) -> None:
    """Both names are the same stand-in here, so this shows the steps, but not that the versions are compatible."""
    with running_lab(managers=1, workers=0) as lab:
        manager = lab.node("m1")
        reader = Reader(manager, tmp_path, DATABASES["PostgreSQL"])
        manager.docker("tag", "postgres:17", "postgres:15")
        reader.in_task("""psql -U postgres -c 'create role "the-shop" superuser login'""")
        manager.docker("service", "create", *QUICK, "--name=shop_web", "--init", "busybox", "sleep", "9999")
        # the stand-in's entry point knows no other user than postgres
        server = 'initdb -U "$POSTGRES_USER" -A trust || true; exec postgres -h "*" -k /tmp'
        prepare = f"chown postgres $PGDATA; chmod 700 $PGDATA; exec gosu postgres sh -c '{server}'"
        variables = [f"--env-add={each}" for each in ("POSTGRES_USER=the-shop", "POSTGRES_DB=postgres", "PGHOST=/tmp")]
        update = ("--detach", "--image=postgres:15", "--no-resolve-image", f"--args=sh -c {shlex.quote(prepare)}")
        manager.docker("service", "update", *update, *variables, "shop_db")
        client = "psql -U the-shop postgres -Atc"
        reader.in_task(f"{client} {SELECT}")
        reader.run("docker secret create backups backups.env", *printed("back-up-a-database", "text", "PostgreSQL"))
        reader.in_task(f"{client} {INSERT.format(2)}")
        # a tag that names a version would promise what the stand-in can't keep
        manager.docker("tag", "postgres:17", "postgres:next")
        steps = printed("back-up-a-database", "text", "A new major version of PostgreSQL")
        reader.run(*(each.replace("postgres:17", "postgres:next") for each in steps))
        reader.run("shoal service scale shop_db=1")
        assert reader.in_task(f"{client} {SELECT}").split() == ["1", "2"]


def test_deleted_rows_come_back_beside_newer_ones(tmp_path: Path) -> None:
    script = "".join(blocks(DOCS / "how-to" / "get-deleted-rows-back.md"))
    snapshot = "$(shoal volume backups shop_data | awk 'NR == 2 {print $1}')"
    with running_lab(managers=1, workers=0) as lab:
        reader = Reader(lab.node("m1"), tmp_path, DATABASES["PostgreSQL"])
        reader.run(*printed("back-up-volumes", "sh")[:3])
        reader.in_task("psql -U postgres -c 'delete from orders'")
        reader.order(4)
        reader.run(script.replace("af7c0b7a", snapshot))
        assert reader.orders() == [1, 4]
