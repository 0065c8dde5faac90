"""The leader writes all of a release or nothing, whatever happens to the command, the stack or itself."""

import itertools
import re
from pathlib import Path

import pytest

from shoal.client.connection import Client, DaemonUnreachable
from shoal.model.objects import Secret
from shoal.store import entry_parts
from tests.sim.cluster.light.leadership import Term
from tests.sim.decisions.project import (
    DATABASE,
    answers,
    at_request,
    deploy,
    outcomes,
    releases_of,
    service,
    site,
    write,
)

SENDING = r"POST \S*/release$"


def project(release):
    """Each release has another secret, and another worker."""
    Path("key").write_text(str(release))
    migrated = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
    return {
        "web": site(release, secrets=["key"], **migrated),
        "migrate": service(release, variables=["EXITS=yes"]),
        f"worker{release}": service(release, secrets=["key"]),
    }


def stored_releases(view):
    """Return the releases of which the store has a service or the secret."""
    lines = (line for each in view.services() for line in each.spec.task_template.container_spec.env)
    of_services = {int(line.partition("=")[2]) for line in lines if line.startswith("RELEASE=")}
    return of_services | {int(secret.spec.data) for secret in view.find(Secret)}


def specs(swarm):
    return {each.spec.name: each.spec for each in swarm.store.view.services()}


@pytest.mark.parametrize("is_committed", [False, True])
@pytest.mark.parametrize("entry_bytes", [1 << 20, 4096], ids=["one entry", "in parts"])
def test_the_leader_dies_at_every_entry_of_a_deployment(swarm, monkeypatch, entry_bytes, is_committed):
    def propose_and_die(term, data):
        if (b"entry-parts" in data or b"parts_digest" in data or b"stack-deployments" in data) and next(count) == fatal:
            if is_committed:
                term.apply(data)
            deaths.append(term.host)
            swarm.world.loop.call_soon(term.host.kill, context=swarm.world.loop.neutral)
            return swarm.world.loop.create_future()
        return propose(term, data)

    swarm.promote("h2", "h3")
    monkeypatch.setattr("shoal.store.store.MAX_ENTRY_BYTES", entry_bytes)
    monkeypatch.setattr(entry_parts, "PART_BYTES", entry_bytes)
    deploy(swarm, **project(1))
    propose = Term.propose
    monkeypatch.setattr(Term, "propose", propose_and_die)
    for fatal in itertools.count():
        release, count, deaths = fatal + 2, itertools.count(), []
        assert f"Deployment {release} is live" in deploy(swarm, "--prune", **project(release))
        assert stored_releases(swarm.store.view) == {release}
        for host in deaths:
            swarm.switch_on(host)
        swarm.pass_seconds(10)
        assert (answers(swarm), outcomes(swarm)[-1]) == ([release], "live")
        assert not swarm.store.view.records(entry_parts.TOPIC)
        if not deaths:
            break
    assert fatal > (4 if entry_bytes < 1 << 20 else 1)


@pytest.mark.parametrize("command", ["deploy", "stack deploy"])
@pytest.mark.parametrize("loses_client", [False, True])
def test_the_leader_dies_before_every_request_and_the_stack_has_one_release(swarm, command, loses_client):
    def die():
        if not deaths:
            deaths.append(swarm.leader)
            deaths[0].kill()
        if loses_client:
            raise DaemonUnreachable("the lid is closed")

    swarm.promote("h2", "h3")
    deploy(swarm, **project(1))
    # the reads before the plan go side by side, and the polls repeat each other
    for release, skip in enumerate(range(6), start=2):
        deaths = []
        write(**project(release))
        with at_request("POST|DELETE|GET .*/deployments", die, skip, lasts=loses_client):
            swarm.shoal(f"{command} --resolve-image never --prune", fails=None)
        swarm.until(lambda: "running" not in outcomes(swarm))
        (stored,) = stored_releases(swarm.store.view)
        assert stored == release or loses_client
        for host in deaths:
            swarm.switch_on(host)
        swarm.pass_seconds(25)
        assert (answers(swarm), releases_of(swarm, f"worker{stored}")) == ([stored], [stored])
    assert stored == release


def test_a_job_runs_once_although_the_answer_is_lost(swarm, monkeypatch):
    def send_twice(client, method, target, *rest):
        response = send(method, target, *rest)
        if re.match(SENDING, f"{method} {target}") and not lost:
            lost.append(response.read())
            response.close()
            raise DaemonUnreachable("the connection is lost")
        return response

    write(web=site(1), job=service(1, variables=["EXITS=yes"], deploy={"mode": "replicated-job"}))
    swarm.shoal("stack deploy --resolve-image never --wait")
    swarm.journal.clear()
    send, lost = Client._send, []
    monkeypatch.setattr(Client, "_send", send_twice)
    swarm.shoal("stack deploy --resolve-image never")
    swarm.pass_seconds(20)
    assert (len(lost), sum(line.startswith("+shop_job") for line in swarm.journal)) == (1, 1)


@pytest.mark.parametrize("command", ["deploy", "stack deploy"])
def test_what_the_plan_refuses_restarts_nothing(swarm, command):
    deploy(swarm, db=service(1, **DATABASE), web=site(1))
    before = specs(swarm)
    swarm.journal.clear()
    write(db=service(2, **DATABASE), web=site(1, deploy={"mode": "global"}))
    assert "! service shop_web is refused" in swarm.shoal(f"{command} --dry-run --resolve-image never", fails=True)
    printed = swarm.shoal(f"{command} --resolve-image never", fails=True)
    assert ("nothing was deployed" in printed, "carries it through" in printed) == (True, False)
    swarm.pass_seconds(20)
    assert (specs(swarm), swarm.journal, outcomes(swarm)) == (before, [], ["live"])


def test_a_hotfix_after_the_plan_is_not_overwritten_unseen(swarm):
    deploy(swarm, web=site(1))
    with at_request(SENDING, lambda: swarm.shoal("service update --env-add FIX=1 shop_web")):
        printed = deploy(swarm, web=site(2), fails=True)
    assert ("has changed meanwhile" in printed, "--accept change-by-hand-goes:shop_web:" in printed) == (True, True)
    assert "FIX=1" in specs(swarm)["shop_web"].task_template.container_spec.env


def test_a_harmless_change_after_the_plan_gets_a_new_plan(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    with at_request(SENDING, lambda: swarm.shoal("service rm shop_worker")):
        printed = deploy(swarm, web=site(2), worker=service(1))
    assert "worker: new service" in printed.partition("has changed meanwhile")[2]
    assert (answers(swarm), releases_of(swarm, "worker")) == ([2], [1])


def test_a_laptop_that_wakes_up_does_not_replace_a_later_release(swarm):
    def sleep_through_a_deployment():
        swarm.pass_seconds(30)
        deploy(swarm, web=site(3))

    deploy(swarm, web=site(1))
    with at_request(SENDING, sleep_through_a_deployment):
        assert "has changed stack shop meanwhile" in deploy(swarm, web=site(2), fails=True)
    assert (answers(swarm), outcomes(swarm)) == ([3], ["live", "live"])


def test_a_release_and_its_rollback_may_be_larger_than_a_log_entry(swarm):
    def large(release):
        return {f"s{number}": service(release, variables=[f"BULK={'x' * 100_000}"]) for number in range(12)}

    deploy(swarm, **large(1))
    deploy(swarm, **large(2))
    assert stored_releases(swarm.store.view) == {2}
    swarm.shoal("rollback")
    assert (stored_releases(swarm.store.view), releases_of(swarm, "s11")) == ({1}, [1])


def test_the_requests_do_not_grow_with_the_services(swarm, monkeypatch):
    def send_and_note(_client, method, target, *rest):
        sent.append(f"{method} {target}")
        return send(method, target, *rest)

    def requests_for(count):
        for release in (1, 2):
            migration = service(release, variables=["EXITS=yes"], restart="no")
            servers = {f"s{n}": service(release, image=f"app{n}", pull_policy="missing") for n in range(count)}
            write(**servers, **{f"m{n}": migration for n in range(count)})
            sent.clear()
            swarm.shoal("deploy")
        return sum("/deployments/" not in request for request in sent)

    send, sent = Client._send, []
    monkeypatch.setattr(Client, "_send", send_and_note)
    assert requests_for(1) == requests_for(10)
