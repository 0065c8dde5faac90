"""Which stored deployments production has, and who may ask."""

from shoal.core.deployments.undoing import KEEPS_DATA, RUNS_ONCE
from shoal.core.losses.live import live_release
from shoal.model.deployments import DEPLOYMENTS, DeploymentPhase, DeploymentState, ServiceChange, StackDeployment
from tests.unit.tokens.team import with_team


@with_team
async def test_the_releases_that_production_has(team):
    async def add(number, author, note="", changes=(), **state):
        fields = {"number": number, "author": author, "note": note, "changes": dict(changes)}
        deployment = StackDeployment(stack="shop", at_ns=number, state=DeploymentState(**state), **fields)
        await team.store.update(lambda view: [DEPLOYMENTS.put(view, deployment.key, deployment)])
        live = live_release(team.store.view, "shop")
        return [(release.number, release.author) for release in (live, *live.partly_live)]

    live, undone, failed = DeploymentPhase.LIVE, DeploymentPhase.UNDONE, DeploymentPhase.FAILED
    assert await add(1, "ann", phase=live, was_live=True) == [(1, "ann")]
    assert await add(2, "bob", phase=undone, kept={"shop_migrate": RUNS_ONCE}) == [(1, "ann")]
    assert await add(3, "bob", phase=undone, kept={"shop_web": KEEPS_DATA}) == [(1, "ann"), (3, "bob")]
    assert await add(4, "bob", "rollback to 1", phase=live, was_live=True, returns_to=1) == [(4, "ann")]
    assert await add(5, "bob", phase=failed) == [(5, "bob")]
    gone_back = {"shop_web": ServiceChange(before=None)}
    assert await add(6, "bob", changes=gone_back, phase=failed) == [(6, "bob"), (4, "ann")]


@with_team
async def test_a_token_reads_only_the_release_of_its_own_stack(team):
    job = await team.token()
    assert (await job.call("GET", "/shoal/stacks/shop/release")).status == 200
    assert (await job.call("GET", "/shoal/stacks/bank/release")).status in (403, 404)
