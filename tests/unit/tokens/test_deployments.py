"""Neither the undoing of a deployment nor the files of a project give a token more than it has."""

import json

from shoal.core.deployments.history import last_deployment
from shoal.language.stack_labels import CHECKED_DEPLOYMENT, DEPLOYMENT_HEADER
from shoal.manager.deployments.site_requests import SiteRequests
from shoal.manager.deployments.steps import next_step
from tests.unit.tokens.team import service, with_team


@with_team
async def test_the_leader_restores_nothing_that_the_token_may_not_write(team):
    token, store = await team.token(), team.store
    service_id = await team.create("services", service(Mounts=[{"Type": "bind", "Source": "/", "Target": "/host"}]))
    start = {"Services": ["shop_new"], "ClientID": "c", "UndoesFailure": True}
    assert (await token.call("POST", "/shoal/stacks/shop/deployments", start)).status == 201
    version, of_deployment = store.view.service(service_id).meta.version, {DEPLOYMENT_HEADER: CHECKED_DEPLOYMENT}
    await team.root.call("POST", f"/services/{service_id}/update?version={version}", service(), **of_deployment)
    for _ in range(2):
        head = last_deployment(store.view, "shop")
        sites = SiteRequests(store.clock, None, None)
        actions = next_step(store.view, head, sites, team.root.daemon.ids.new, store.clock.now_ns(), has_client=False)
        await store.update(lambda _view, actions=actions: actions)
    assert "bind" in last_deployment(store.view, "shop").state.obstacle
    assert not store.view.service(service_id).spec.task_template.container_spec.mounts


@with_team
async def test_files_need_the_grant_of_their_path_and_an_own_image(team):
    token = await team.token("deploy", "bind:/srv/app")
    for source, status in (("/srv/app", 200), ("/etc/ssh", 403)):
        body = {"Mounts": [{"Source": source, "Name": "app"}]}
        assert (await token.call("POST", "/shoal/stacks/shop/mounts", body)).status == status
    assert (await token.call("POST", "/shoal/build/files?t=bank-files-1")).status == 403
    for stack, status in (("bank", 403), ("shop", 201)):
        files = {
            "Name": "a",
            "Content": "1",
            "IsMounted": True,
            "Image": f"docker.io/library/{stack}-files-1@sha256:{'0' * 64}",
        }
        spec = service(Labels={"io.shoal.files:/a": json.dumps(files)})
        assert (await token.call("POST", "/services/create", spec)).status == status
