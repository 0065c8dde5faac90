"""The shop of the previous release is upgraded under the witness, with the default settings of swarm and stack."""

from __future__ import annotations

import json
import time

import pytest

from tests.system.chaos.operator import Operator
from tests.system.chaos.recovery import Recovery
from tests.system.chaos.stage import Setup, running_stage
from tests.system.chaos.steps.opening import import_images, run_plain_containers
from tests.system.chaos.witness.evidence import Evidence, Period
from tests.system.chaos.witness.rules import judge
from tests.system.chaos.witness.visitor import AUTHORITY, read_news
from tests.system.daemon import write_shoal_program
from tests.system.releases import PREVIOUS, upgrade
from tests.system.test_upgrade import leader_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root

DEPLOY = "shoal stack deploy -c compose.yaml -c compose.backup.yaml -c jobs.yaml --wait --timeout 3m shop"
WITH_TOKEN = 'nsenter --net="$OUTSIDE" env SHOAL_TOKEN="$(cat token)"'
TASKS = "docker service ps -q --filter desired-state=running shop_proxy shop_app shop_db | sort"
PERIOD_SECONDS = 20


def job(path: str, schedule: str, **deploy: object) -> dict:
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": schedule}
    command = ["curl", "--silent", "--max-time", "5", "--data", "done", f"${{WEBHOOK}}{path}"]
    return {"image": "python:3.13", "command": command, "networks": ["front"], "deploy": {"labels": labels, **deploy}}


JOBS = {
    "report": job("/job", f"@every {PERIOD_SECONDS}s", replicas=0, restart_policy={"condition": "none"}),
    "invoices": job("/invoices", "@every 8760h", mode="replicated-job"),
}


def open_shop(operator: Operator) -> None:
    import_images(operator)
    run_plain_containers(operator)
    operator.edit(f"mkdir repository; echo first >db_password; echo '{json.dumps({'services': JOBS})}' >jobs.yaml")
    operator.edit(r"printf 'RESTIC_REPOSITORY=%s\nRESTIC_PASSWORD=a long phrase\n' $PWD/repository >backups.env")
    # a backup pauses the database, so none may become due during the test
    operator.edit(r"sed -i 's/0 3 \* \* \*/@every 24h/' compose.backup.yaml")
    operator.do("docker secret create backups backups.env")
    operator.do("docker secret create alerts - <<<$WEBHOOK/alerts")
    operator.do("shoal swarm update --notify json:alerts --api-port 2376")
    operator.write_release("0")
    operator.expect_release(operator.do(DEPLOY), "0")
    grants = "--port 8080 --host '*' --use repository:backups"
    operator.do(f"shoal token create ci --role deploy --stack shop {grants} --base64 >token")
    operator.do("shoal volume backup shop_data")
    operator.excuse()
    operator.do(f"shoal route authority >root.new && mv root.new {AUTHORITY}")
    operator.recovery.wait()


def test_three_managers_with_the_shop_a_token_and_scheduled_jobs() -> None:
    with running_stage(Setup(revision=PREVIOUS)) as stage:
        evidence = Evidence()
        operator = Operator(stage, evidence, Recovery(stage, evidence))

        def runs(path: str) -> int:
            read_news(stage.visits, evidence)
            return [each for _, each, _ in evidence.calls].count(path)

        def wait_for_a_run() -> None:
            before = runs("/job")
            wait_for(lambda: runs("/job") > before, "a scheduled run", 3 * PERIOD_SECONDS)

        open_shop(operator)
        wait_for_a_run()
        began, runs_before, tasks = time.monotonic(), runs("/job"), operator.read(TASKS)
        leader = leader_of(list(stage.lab.nodes))
        for node in sorted(stage.lab.nodes, key=lambda each: each.name == leader.name):
            upgrade(stage.lab, node)
            operator.recovery.wait()
            operator.do(f"within 20 {WITH_TOKEN} shoal service ls")
            wait_for_a_run()
        assert operator.read(TASKS) == tasks

        # CI deploys with the command that it has, and then with today's
        operator.write_release("1")
        operator.expect_any_release()
        operator.expect_release(operator.do(f"{WITH_TOKEN} {DEPLOY}"), "1")
        operator.recovery.wait()
        operator.write_release("2")
        write_shoal_program(stage.shell.directory / "bin")
        operator.expect_any_release()
        operator.expect_release(operator.do(f"{WITH_TOKEN} {DEPLOY}"), "2")
        operator.recovery.wait()
        operator.do("shoal volume rehearse shop_data")
        operator.do("shoal status")
        wait_for_a_run()
        evidence.planned.append(Period(began, time.monotonic()))
        assert runs("/job") - runs_before == round((time.monotonic() - began) / PERIOD_SECONDS)
        assert runs("/invoices") == 1, "only when it was created"
        stage.end_visits()
        read_news(stage.visits, evidence)
        assert not {rule: broken for rule, broken in judge(evidence).items() if broken}
        print(f"{len(evidence.requests)} requests, {runs('/job')} scheduled runs")
