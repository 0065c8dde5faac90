"""`shoal stack plan` against the outcome of the deployment, for random sequences of files."""

import json
import random
import re

import pytest

from shoal.core.images.shared import digest_of
from shoal.core.images.tags import find_images
from shoal.model.base import replace
from shoal.model.containers.container import RemoteManifest
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.objects import Service
from tests.seeds import further_seeds

MODES = {"web": "replicated", "api": "replicated", "agent": "global", "migrate": "replicated-job"}
# the values of each setting; None leaves it out
SETTINGS = {
    "image": ["app", "app:latest", "other"],
    "user": [None, "1000"],
    "environment": [None, {"A": "1", "B": "2"}, {"B": "2", "A": "1"}],
    "labels": [None, {"a": "b"}],
    "stop_grace_period": [None, "3s"],
    "secrets": [None, ["key"], ["key", "spare"]],
    "configs": [None, ["page"]],
    "networks": [None, ["back"], ["back", "default"]],
    "shm_size": [None, "128m"],
    "expose": [None, [80]],
}
DEPLOY_SETTINGS = {
    "replicas": [0, 1, 2, 4],
    "labels": [None, {"c": "d"}],
    "endpoint_mode": [None, "vip", "dnsrr"],
    "restart_policy": [None, {"delay": "1s"}],
    "placement": [None, *({"constraints": [f"node.hostname{rule}"]} for rule in ("!=n1", "==n2", "!=n9"))],
}


def change(chance, values, choices, share):
    for key, options in choices.items():
        if key not in values or chance.random() < share:
            values[key] = chance.choice(options)


def given(values):
    return {key: value for key, value in values.items() if value is not None}


class Files:
    """A Compose file that changes a little each time."""

    def __init__(self, chance):
        self.chance = chance
        self.services = {name: ({}, {}) for name in MODES}
        self.data = {}

    def next_text(self):
        change(self.chance, self.data, dict.fromkeys(("key", "spare", "page"), "12"), 0.3)
        services = {}
        for name, (settings, deploy) in self.services.items():
            change(self.chance, settings, SETTINGS, 0.05)
            change(self.chance, deploy, DEPLOY_SETTINGS, 0.25 if self.chance.random() < 0.6 else 0)
            shown = {**deploy, "mode": MODES[name], **({} if MODES[name] == "replicated" else {"replicas": None})}
            services[name] = given({**settings, "deploy": given(shown)})
        payloads = {name: {"content": data} for name, data in self.data.items()}
        configs = {"page": payloads.pop("page")}
        return json.dumps({"services": services, "secrets": payloads, "configs": configs, "networks": {"back": {}}})


def build(swarm, number):
    """Build the tag `app` again, on a node."""
    image = SharedImage(repository="docker.io/library/app", tag="latest", digest=f"sha256:{number:064d}")
    image = replace(image, tagged_at_ns=number + 1)
    description = swarm.node("n1").description
    older = (replace(each, tag="") for each in description.images)
    swarm.list_images("n1", image, *older)
    digest = digest_of(find_images(swarm.view, "app"))
    swarm.daemon.remote["app:latest"] = RemoteManifest(digest=digest, media_type="", platforms=())


def census(swarm):
    """Return the ids of running tasks by their names, and the runs of jobs."""
    tasks, runs = {}, {}
    for service in swarm.view.find(Service):
        name = service.spec.name
        if service.job_status is not None:
            runs[name] = service.job_status.iteration
        else:
            tasks |= {f"{name}.{task.slot or task.node_id}": task.id for task in swarm.running(service.id)}
    return tasks, runs


def named(verb, plan):
    return {name for line in re.findall(rf"^ +{verb} (.*)", plan, re.MULTILINE) for name in line.split(", ")}


@pytest.mark.parametrize("seed", [0, 1, 34, *further_seeds(2, 34)])
def test_the_plan_names_the_tasks_that_are_replaced_and_the_jobs_that_run(swarm, seed):
    chance = random.Random(seed)
    files = Files(chance)
    build(swarm, 0)
    assert swarm.stack("deploy", files.next_text()).code == 0
    swarm.shoal("service", "create", "--detach", "--name", "outside", "--secret", "shop_key", "other")
    swarm.settle()
    for number in range(1, 11):
        if chance.random() < 0.2:
            build(swarm, number)
        text, flags = (
            files.next_text(),
            ("--resolve-image", chance.choice(["always", "changed", "never"]), "--accept-losses"),
        )
        before, runs_before = census(swarm)
        plan = swarm.stack("plan", text, *flags).out
        assert census(swarm) == (before, runs_before)
        deployed = swarm.stack("deploy", text, *flags)
        assert deployed.code == 0, deployed.err
        swarm.settle()
        after, runs = census(swarm)
        replaced = {name for name in before if after.get(name, before[name]) != before[name]}
        assert named("replaces", plan) == replaced, plan
        assert named("stops", plan) == before.keys() - after.keys(), plan
        assert sum(map(int, re.findall(r"starts (\d+) new", plan))) == len(after.keys() - before.keys()), plan
        assert set(re.findall(r"service (\S+) .*tasks are replaced", plan)) == {n.partition(".")[0] for n in replaced}
        assert set(re.findall(r"service (\S+) .*job runs", plan)) == {n for n in runs if runs[n] != runs_before[n]}


def test_the_plan_says_which_data_changes_without_showing_it(swarm):
    text = "services: {{db: {{image: good, secrets: [key]}}}}\nsecrets: {{key: {{content: {}}}}}"
    swarm.stack("deploy", text.format("first"), "--wait")
    assert "0 to create, 0 to update, 3 to keep" in swarm.stack("plan", text.format("first")).out
    assert swarm.stack("plan", text.format("second")).out.splitlines()[1:6] == [
        "~ secret shop_key is updated",
        "      Data: changed",
        "~ service shop_db is updated: its tasks are replaced",
        "      secret shop_key: new data",
        "      replaces shop_db.1",
    ]
