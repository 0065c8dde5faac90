"""The fixture `site`: the recipe's real jobs and first member, with fake programs, a fake archive and no threads."""

from __future__ import annotations

import http.client
import importlib
import pkgutil
import shutil
import signal
import tempfile
import threading
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from shoal.recipes import postgres
from shoal.recipes.postgres import applying, checking, drafts, member, primary, serving, space, task, volume
from shoal.recipes.postgres.peers import signed, verified
from shoal.recipes.postgres.records import Order, Report, Settings, Wish
from shoal.recipes.postgres.saving import archiving
from shoal.recipes.postgres.server import PORT
from shoal.recipes.postgres.storage import bucket
from shoal.recipes.postgres.storage.archive import PERIOD_SECONDS
from tests.unit.recipes.fake_network import Clock, FakeNetwork
from tests.unit.recipes.fake_programs import FakePrograms
from tests.unit.recipes.fake_storage import FakeStorage, commits_in, control_of

SECRET = (
    "RESTIC_REPOSITORY=s3:https://s3.test/bucket\nRESTIC_PASSWORD=p\nAWS_ACCESS_KEY_ID=i\nAWS_SECRET_ACCESS_KEY=k\n"
)
SETTINGS = Settings(user="shop", database="shop", is_superuser=False, parameters={}, packages=[], keep_days=7)


class InlineThread(threading.Thread):
    def start(self):
        self.run()


class Site:
    """`others`: by slot, how the reports of further members differ from those of a ready standby."""

    def __init__(self, monkeypatch, root):
        self._monkeypatch, self.clock = monkeypatch, Clock()
        self.network = FakeNetwork(self.clock)
        self.bucket, self.etcd = self.network.bucket, self.network.etcd
        self.storage, self.free_bytes, self._is_reconciling = FakeStorage(self.clock, self.bucket), 1 << 40, False
        self.programs, self.others = FakePrograms(self.clock, self.storage), {}
        self._replace_surroundings(root)
        for folder in (volume.VOLUME, volume.RUN, task.SECRETS):
            folder.mkdir(parents=True)
        (task.SECRETS / "recipe-password").write_text("secret\n")
        (task.SECRETS / "recipe-archive").write_text(SECRET)
        self.network.members["shop_db-1"] = self._answer
        self.clock.meanwhile = self.reconcile
        self.restart()

    def _replace_surroundings(self, root):
        patch = self._monkeypatch.setattr
        names = (each.name for each in pkgutil.walk_packages(postgres.__path__, f"{postgres.__name__}."))
        for module in list(map(importlib.import_module, names)):
            for name, value in list(vars(module).items()):
                if isinstance(value, Path) and name != "PUSH_WAL":
                    patch(module, name, root / value.relative_to("/"))
                elif name in ("time", "subprocess"):
                    patch(module, name, self.clock if name == "time" else self.programs)
        for name in ("HTTPConnection", "HTTPSConnection"):
            patch(http.client, name, self.network.connect)
        patch(bucket.Bucket, "_tls", None)
        patch(task, "KEY_ROUNDS", 1)
        patch("os.fsync", lambda _descriptor: None)
        patch(archiving, "threading", SimpleNamespace(Thread=InlineThread))
        patch(member, "_in_background", lambda work: work())
        patch(member, "socket", SimpleNamespace(gethostname=lambda: "shop_db-1"))
        patch(space, "shutil", SimpleNamespace(disk_usage=lambda _: SimpleNamespace(free=self.free_bytes)))
        patch("shoal.recipes.postgres.accounts.SCRAM_ROUNDS", 1)
        patch(checking, "_is_listening", lambda _host: False)
        patch(serving, "kill_other_programs", lambda: self.server.send_signal(signal.SIGKILL))

    def restart(self, **settings):
        """Replace the member's container. Its server leaves its files as they are."""
        self.programs.servers.clear()
        for told in (primary.SAVED, primary.FAILURE, primary.RISKS):
            told.unlink(missing_ok=True)
        self._monkeypatch.setenv("RECIPE_SERVICE", "shop_db")
        self._monkeypatch.setenv("RECIPE_SETTINGS", replace(SETTINGS, **settings).encode())
        self.task = task.Task("member")
        self.member = member.Member(self.task)
        self.serving, self.duties = self.member.serving, primary.PrimaryDuties(self.task, self.member.serving)

    def lose_volume(self, **settings):
        volume.remove(volume.VOLUME)
        volume.VOLUME.mkdir()
        self.restart(**settings)

    def reconcile(self):
        # in a container, a change has its own thread, and keeps this out with a lock
        if not self.member.report().is_busy and not self._is_reconciling:
            self._is_reconciling = True
            try:
                self.member.keep_serving()
            finally:
                self._is_reconciling = False

    def snapshot(self):
        """Return a function that puts the member's disk back to this moment."""
        copy = shutil.copytree(volume.VOLUME, tempfile.mkdtemp(dir=volume.VOLUME.parent), dirs_exist_ok=True)

        def put_back():
            volume.remove(volume.VOLUME)
            shutil.copytree(copy, volume.VOLUME)
            self.restart()

        return put_back

    def restored(self, history=None, at=0):
        """Return the rows of a restore, which must have no damage."""
        archive = self.task.archive
        history = history or archive.latest()
        volume.remove(volume.SCRATCH)
        drafts.replay(self.task, archive.source({history: archive.backups(history)}, at), at, volume.SCRATCH)
        assert not control_of(volume.SCRATCH)["is_damaged"]
        return [row for _, row in commits_in(volume.SCRATCH) if row]

    def _answer(self, body):
        if text := verified(self.task, body):
            self.member.take(Order.decode(text))
        return 200, signed(self.task, self.member.report().encode())

    def add_standbys(self):
        def answer(slot):
            agreed = self.etcd.values.get(serving.HISTORY_KEY, "")
            report = Report(slot, self.task.fingerprint, agreed, has_data=bool(agreed), is_ready=bool(agreed))
            return 200, signed(self.task, replace(report, **self.others.get(slot, {})).encode())

        self.network.members |= {"shop_db-2": lambda _: answer(2), "shop_db-3": lambda _: answer(3)}

    def check(self, version=17, **wish):
        checking.check(self.task, Wish(version, **wish))

    def deploy(self, version=17, **wish):
        self.check(version, **wish)
        applying.apply(self.task, Wish(version, **wish))
        self.tend()

    def tend(self, seconds=PERIOD_SECONDS):
        self.clock.advance(seconds)
        self.duties.tend()

    def write(self, row):
        """Commit a row, let it be archived, and return a time at which it was the last."""
        self.clock.advance(1)
        self.programs.commit(row)
        self.tend()
        return self.clock.now

    @property
    def server(self):
        return self.programs.servers[PORT]

    @property
    def rows(self):
        assert self.server.poll() is None, "the server doesn't run"
        return [row for _, row in commits_in(self.server.directory) if row]

    @property
    def saved_until(self):
        """As `shoal status` shows it."""
        return int(primary.SAVED.read_text())


@pytest.fixture
def site(monkeypatch, tmp_path):
    return Site(monkeypatch, tmp_path)


@pytest.fixture
def database(site):
    """One member, whose row `first` is archived."""
    site.deploy()
    site.write("first")
    return site


@pytest.fixture
def three(site):
    site.add_standbys()
    site.deploy(members=3)
    site.write("first")
    return site
