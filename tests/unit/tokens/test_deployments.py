"""Neither a release, nor its undoing, nor the files of a project give a token more than it has."""

import json

import pytest

from shoal.core.deployments.history import history_of, last_deployment, plan_state
from shoal.core.deployments.transitions import state_after_request_to_undo
from shoal.manager.deployments.site_requests import SiteRequests
from shoal.manager.deployments.steps import next_step
from shoal.model.base import replace
from tests.unit.tokens.team import named, send_release, service, spec_of, with_team


@with_team
async def test_the_leader_restores_nothing_that_the_token_may_not_write(team):
    await team.token()
    store = team.store
    service_id = await team.create("services", service(Mounts=[{"Type": "bind", "Source": "/", "Target": "/host"}]))
    assert (await send_release(team.root, Services=[service()], UndoesFailure=True)).json == {"Number": 1}
    # as if the token had sent it, and had lost its grant since
    sent = history_of(store.view, "shop")[-1]
    undoing = state_after_request_to_undo(replace(sent.state, actor="token:ci@here"), "ann", store.clock.now_ns())
    await store.update(lambda view: plan_state(view, sent, undoing))
    for _ in range(2):
        head = last_deployment(store.view, "shop")
        sites = SiteRequests(store.clock, None, None)
        actions = next_step(store.view, head, sites, team.root.daemon.ids.new, store.clock.now_ns())
        await store.update(lambda _view, actions=actions: actions)
    assert "bind" in last_deployment(store.view, "shop").state.obstacle
    assert not store.view.service(service_id).spec.task_template.container_spec.mounts


SECRET = {"SecretName": "bank_web", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}}


@pytest.mark.parametrize(
    "forbidden",
    [
        {"Services": [service("bank")]},
        {"Services": [service("bank", "web", labels=named("shop", "")["Labels"])]},
        {"Services": [service(Mounts=[{"Type": "bind", "Source": "/", "Target": "/host"}])]},
        {"Services": [service(Secrets=[SECRET])]},
        {"Services": [service(task={"Networks": [{"Target": "bank_web"}]})]},
        {"Networks": [spec_of("networks", "bank", "new")]},
        {"Networks": [named("shop", "new") | {"Driver": "macvlan"}]},
        {"Secrets": [spec_of("secrets", "bank")]},
        {"Secrets": [spec_of("secrets", "bank") | {"Labels": named("shop", "")["Labels"]}]},
        {"Configs": [spec_of("configs", "bank", "new")]},
        {"Removed": ["bank_web"]},
    ],
)
@with_team
async def test_one_object_beyond_its_rights_refuses_the_whole_release(team, forbidden):
    token, before = await team.token(), team.objects()
    allowed = {"Services": [service(name="fine")], "Secrets": [spec_of("secrets", "shop", "fine")]}
    release = {key: [*allowed.get(key, ()), *forbidden.get(key, ())] for key in allowed | forbidden}
    assert (await send_release(token, **release)).status in (403, 404)
    assert team.objects() == before
    assert (await send_release(token, "bank")).status == 404
    assert (await send_release(token, **allowed)).json == {"Number": 1}


@with_team
async def test_a_lookup_of_many_images_hides_those_of_other_stacks(team):
    token, names = await team.token(), {"Names": ["bank/web"]}
    manifests = await token.call("POST", "/shoal/distribution/manifests", names)
    assert manifests.json == {"bank/web": {"Error": "No such image: bank/web", "Status": 404}}
    assert (await token.call("POST", "/shoal/distribution/sources", names)).json == {"bank/web": {}}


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
