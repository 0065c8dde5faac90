"""What the commands and the records of Shoal 0.8 meet, and what can be done in the middle of an upgrade."""

import pytest

from shoal.client.connection import Client, RemoteError, UnknownRequest
from shoal.core.deployments.history import change_from, history_of
from shoal.language.predecessor import OLD_COMMAND, OLD_LEADER
from shoal.language.stack_labels import DEPLOYMENT_HEADER
from shoal.manager.migrations import migrate_at_election
from shoal.model.actions import PatchNode
from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENTS, DeploymentState
from tests.sim.decisions.project import answers, deploy, outcomes, releases_of, service, site


def test_stacks_wait_for_the_end_of_an_upgrade_and_services_do_not(swarm):
    for release in (1, 2):
        deploy(swarm, web=site(release))
    node = swarm.store.view.node(swarm.hosts["h4"].node_id)
    swarm.apply(PatchNode(id=node.id, description=replace(node.description, shoal_version="0.8.0")))
    for command in ("deploy", "stack deploy", "deploy --dry-run", "rollback", "stack rollback"):
        assert "finish the upgrade first: h4 runs 0.8.0" in swarm.shoal(command, fails=True)
    swarm.shoal("service update --env-add RELEASE=3 shop_web")
    assert answers(swarm) == [3]
    swarm.shoal("service rollback shop_web")
    assert answers(swarm) == [2]


@pytest.mark.parametrize(
    ("path", "body", "headers"),
    [
        ("/shoal/stacks/shop/turn", {"ClientID": "checked-1"}, {}),
        ("/shoal/stacks/plan", {"Stack": "shop"}, {}),
        ("/services/create", {"TaskTemplate": {"ContainerSpec": {"Image": "a"}}}, {DEPLOYMENT_HEADER: "checked-1"}),
    ],
)
def test_the_earlier_command_is_told_to_upgrade(swarm, path, body, headers):
    with pytest.raises(RemoteError) as refusal:
        Client().post(path, body, headers=headers)
    assert (refusal.value.message, swarm.get("/services")) == (OLD_COMMAND, [])


@pytest.mark.parametrize("flags", ["", "--dry-run"])
def test_an_earlier_leader_is_named(swarm, monkeypatch, flags):
    def post_to_earlier_leader(client, path, *rest):
        if path.endswith("/release"):
            raise UnknownRequest
        return {"Last": 0, "Outcome": "", "CanUndo": True} if path.endswith("/turn") else post(client, path, *rest)

    post = Client.post
    monkeypatch.setattr(Client, "post", post_to_earlier_leader)
    assert deploy(swarm, flags, web=site(1), fails=True).endswith(f"{OLD_LEADER}\n")


@pytest.mark.parametrize("undoes_failure", [True, False])
def test_half_a_deployment_of_the_earlier_command_is_undone_or_reported(swarm, undoes_failure):
    deploy(swarm, web=site(1), worker=service(1))
    view, now_ns = swarm.store.view, swarm.store.clock.now_ns()
    changes = {name: change_from(view, name, now_ns) for name in ("shop_web", "shop_worker")}
    state = DeploymentState(phase_since_ns=now_ns, undoes_failure=undoes_failure, watched=tuple(changes))
    state = replace(state, worked_before=state.watched)
    deploy(swarm, web=site(2), worker=service(1))
    begun = replace(history_of(swarm.store.view, "shop")[-1], is_finished=False, changes=changes, state=state)
    swarm.apply(DEPLOYMENTS.put(swarm.store.view, begun.key, begun))
    assert swarm.world.run(migrate_at_election(swarm.store))
    swarm.until(lambda: outcomes(swarm) == ["live", "undone" if undoes_failure else "failed"])
    if not undoes_failure:
        swarm.until(lambda: "half changed" in swarm.shoal("status", fails=None))
        swarm.shoal("rollback --accept-losses")
    assert (answers(swarm), releases_of(swarm, "worker")) == ([1], [1])
