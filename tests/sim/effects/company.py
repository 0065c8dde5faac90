"""A team whose jobs of CI deploy a site with uploads, a worker and a database."""

import itertools
import json

from tests.sim.losses.team import commit, write

QUICK = {"update_config": {"monitor": "1s"}}
ROUTE = {"shoal.https": "shop.localhost", "shoal.https.port": "80"}
SERVES = {"STOPS_IN": "0.1", "PORT": "80", "LISTENS_IN": "0.1"}
SMALL = {"image": "busybox", "environment": {"STOPS_IN": "0.1"}, "restart": "always", "deploy": QUICK}
PROJECT = {
    "name": "shop",
    "services": {
        "web": {
            "build": ".",
            "environment": SERVES | {"MAIL": "${MAIL}", "LEVEL": "${LEVEL:-info}"},
            "secrets": ["key"],
            "configs": ["settings"],
            "volumes": ["uploads:/uploads"],
            "ports": ["0.0.0.0:8080:80"],
            "deploy": QUICK | {"labels": ROUTE},
        },
        "worker": {"build": ".", "environment": {"STOPS_IN": "0.1"}, "volumes": ["uploads:/uploads"], "deploy": QUICK},
        "db": SMALL | {"image": "postgres:16", "volumes": ["data:/rows"]},
    },
    "volumes": {"data": {}, "uploads": {}, "reports": {}},
    "secrets": {"key": {"file": "key"}},
    "configs": {"settings": {"file": "settings.ini"}},
}


class Company:
    """Ann has set production up from her laptop. Since then, each job of CI deploys from a new shallow clone."""

    def __init__(self, team, monkeypatch) -> None:
        self.team, self._monkeypatch, self._jobs = team, monkeypatch, itertools.count()
        self.project = json.loads(json.dumps(PROJECT))
        self.services = self.project["services"]
        self.web, self.labels = self.services["web"], self.services["web"]["deploy"]["labels"]
        self.files_of_ci, self.variables_of_ci = {"key": "key-1", ".env": "MAIL=mail-1"}, {}
        files = {".gitignore": "key\n.env\n*.override.yaml", "Dockerfile": "release 1", "settings.ini": "a=1"}
        self.ann = team.begin(files | {"compose.yaml": json.dumps(self.project)})
        write(self.ann, self.files_of_ci)
        team.run(self.ann, "deploy")
        team.fill("shop_data", "shop_uploads")

    def script(self, line: str, *, fails: bool = False) -> str:
        job = self.team.clone(f"ci{next(self._jobs)}", "--depth=1")
        write(job, self.files_of_ci)
        with self._monkeypatch.context() as patches:
            for name, value in {"CI": "true", **self.variables_of_ci}.items():
                patches.setenv(name, value)
            return self.team.run(job, line, fails=fails)

    def commit(self, files=()) -> None:
        commit(self.ann, {"compose.yaml": json.dumps(self.project), **dict(files)})

    def push(self, files=(), *, fails: bool = False) -> str:
        self.commit(files)
        return self.script("deploy", fails=fails)

    def by_hand(self, line: str, given: str = "") -> None:
        self.team.swarm.shoal(line, given)
        self.team.swarm.pass_seconds(15)
