"""What Shoal later does with its own rights because of something that a token wrote."""

from __future__ import annotations

import base64
import re
from pathlib import Path

import pytest

from shoal.core.containers.image_defaults import with_image_settings
from shoal.core.containers.volume import ANONYMOUS
from shoal.core.images.pins import pins_of
from shoal.core.images.shared import images_of
from shoal.errors import Forbidden
from shoal.model.actions import Remove
from shoal.model.containers.container import ONE_OFF_SERVICE_LABEL, ContainerConfig, ImageRecord
from tests.unit.tokens.team import named, send_release, service, spec_of, with_team
from tests.unit.tokens.test_admission import FILE, mounting, traefik, update
from tests.unit.tokens.test_backups import REPOSITORY

ROOT = Path(__file__).parents[3]
GRANTS = "tokens/test_admission.py::test_what_reaches_beyond_the_stack"
# the rows of the manual's table, each with its test below tests/unit
ENTRIES = {
    "a retention": "tokens/test_backups.py::test_a_shorter_retention",
    "a backup's schedule or request": "tokens/test_backups.py::test_more_backups",
    "a backup's repository": "tokens/test_admission.py::test_backups_are_not_pointed",
    "the end of backups": "tokens/test_backups.py::test_backups_that_a_token_ends",
    "a backup's commands": "backups/test_rehearsals.py::test_a_trial_container_can_write",
    "a volume's name": "tokens/test_indirect.py::test_a_volume_of_others",
    "a volume's labels": "tokens/test_indirect.py::test_labels_that_nodes_act_on",
    "options of mounts and log drivers": "tokens/test_indirect.py::test_tmpfs_options",
    "files of the project": "cli/stacks/test_unpacking.py::test_project_files",
    "an image's name": "tokens/test_indirect.py::test_a_token_chooses_no_image",
    "an image's registry": "tokens/test_indirect.py::test_a_stored_login",
    "a tag": "tokens/test_indirect.py::test_a_tag_that",
    "labels of a container or image": "tokens/test_indirect.py::test_labels_that_nodes_act_on",
    "a secret or config": "tokens/test_indirect.py::test_data_for_a_protected_job",
    "a secret that the swarm uses": "tokens/test_indirect.py::test_secrets_of_the_swarm",
    "a name that a route refers to": "tokens/test_indirect.py::test_the_guards_of_a_protected_route",
    "a middleware": "tokens/test_indirect.py::test_a_borrowed_middleware",
    "a route or port": GRANTS,
    "an alias or host name": "tokens/test_aliases.py::test_the_first_holder",
    "a release that fails": "tokens/test_indirect.py::test_an_automatic_rollback",
    "a schedule, scaling or a followed tag": "tokens/test_indirect.py::test_a_protected_service_is_neither",
    "the job of the floating address": "tokens/test_indirect.py::test_the_job_of_the_floating",
    "a removal or a stack's rollback": "tokens/test_indirect.py::test_a_protected_service_is_neither",
    "many requests": "tokens/test_audit.py::test_a_flood",
}
MORE = {"CapabilityAdd": ["SYS_ADMIN"]}
JOB = {"Mode": {"ReplicatedJob": {}}}
LOGIN = {"X-Registry-Auth": base64.urlsafe_b64encode(b'{"username":"team","password":"phrase"}').decode()}


def data(text):
    return {"Data": base64.b64encode(text.encode()).decode()}


def volume(source, **more):
    return [{"Type": "volume", "Source": source, "Target": "/data", **more}]


async def create(client, spec):
    return await client.call("POST", "/services/create", spec)


def test_every_entry_of_the_manual_has_a_test():
    section = (ROOT / "docs/internals/what-tokens-cause.md").read_text()
    assert re.findall(r"(?m)^\| (.*?) \|", section)[1:] == list(ENTRIES)
    for path, name in (each.split("::") for each in ENTRIES.values()):
        assert f"def {name}" in (ROOT / "tests/unit" / path).read_text(), name


@pytest.mark.parametrize(
    ("theirs", "wanted"),
    [
        ("shop_data", "shop_data"),
        ("shop_new", "{{.Service.Name}}"),
        ("shop_data-{{.Task.Slot}}", "shop_data-3"),
        ("shop_data-2", "shop_data-{{.Task.Slot}}"),
        ("shop_{{.Node.Hostname}}", "shop_far"),
    ],
)
@with_team
async def test_a_volume_of_others_needs_a_grant(team, theirs, wanted):
    await team.create("services", service("bank", Mounts=volume(theirs)))
    spec = service(Mounts=volume(wanted, ReadOnly=True))
    assert f"--use volume:{wanted}" in (await create(await team.token(), spec)).message
    assert (await create(await team.token("deploy", f"volume:{wanted}", name="wide"), spec)).status == 201


@with_team
async def test_a_volume_of_others_is_not_reached_by_detours(team):
    client = await team.token()
    await team.create("services", service(Mounts=volume("shop_data", ReadOnly=True)))
    await team.create("services", service("bank", Mounts=volume("shop_data")))
    assert (await update(team, client, "services", service(Mounts=volume("shop_data")))).status == 403
    assert (await update(team, client, "services", service())).status == 200
    assert (await update(team, client, "services", service(), "&rollback=previous")).status == 403
    dump = service(name="data", labels={"shoal.backup.command": "echo"})
    assert "volume:shop_data" in (await create(client, dump)).message
    await team.create("services", service(name="agent", Mounts=volume("shop_scripts"), **MORE))
    assert (await create(client, service(name="feed", Mounts=volume("shop_scripts")))).status == 403
    assert (await create(client, service(name="feed", Mounts=volume("shop_scripts", ReadOnly=True)))).status == 201


@with_team
async def test_labels_that_nodes_act_on(team):
    client, foreign = await team.token(), {ONE_OFF_SERVICE_LABEL: team.ids["bank", "services"]}
    removed_with_task = mounting("volume", "shop_data", VolumeOptions={"Labels": {ANONYMOUS: ""}})
    assert f"label:{ANONYMOUS}" in (await create(client, removed_with_task)).message
    assert (await create(client, service(Labels=foreign))).status == 403
    image = ImageRecord(id="image", labels=foreign | {"own": "kept"})
    assert with_image_settings(ContainerConfig(name="task", image="image"), image).labels == {"own": "kept"}


@with_team
async def test_tmpfs_options_are_checked_for_everybody(team):
    for option in (["bind"], ["exec,suid"], ["uid", "1,dev"], ["exec", "1"], []):
        spec = mounting("tmpfs", "", TmpfsOptions={"Options": [option]})
        assert "invalid tmpfs option" in (await create(team.root, spec)).message
        plain = {"Image": "busybox", "HostConfig": {"Mounts": spec["TaskTemplate"]["ContainerSpec"]["Mounts"]}}
        assert "invalid tmpfs option" in (await team.root.call("POST", "/containers/create", plain)).message
    spec = mounting("tmpfs", "", TmpfsOptions={"Options": [["suid"]]})
    assert [(await create(each, spec)).status for each in (await team.token(), team.root)] == [403, 201]


@with_team
async def test_a_token_chooses_no_image_that_nodes_have_for_others(team):
    await team.root.call("POST", "/services/create", service("bank", Image="registry.test/private"), **LOGIN)
    client = await team.token()
    assert "image:registry.test/private" in (await create(client, service(Image="registry.test/private:2"))).message
    digest = "sha256:" + "a" * 64
    options = {"Images": [{"Platform": "linux/amd64", "Digest": digest}], "Pins": [{"Machine": "x86_64", "ID": digest}]}
    assert (await create(client, service(PullOptions=options))).status == 201
    stored = team.store.view.service_named("shop_new").spec
    assert (images_of(stored), pins_of(stored)) == ((), ())


@with_team
async def test_a_stored_login_does_not_follow_the_image_to_another_registry(team):
    await team.root.call("POST", "/services/create", service(Image="registry.test/app"), **LOGIN)
    assert (await update(team, await team.token(), "services", service(Image="other.test/app"))).status == 200
    assert team.store.view.service_named("shop_new").spec.task_template.container_spec.pull_options is None


@with_team
async def test_a_tag_that_a_protected_service_uses_stays(team):
    digest = "@sha256:" + "a" * 64
    await team.create("services", service(Image="shop/agent", **MORE))
    await team.create("services", service("bank", Image=f"docker.io/shop/lent:1{digest}"))
    await team.create("services", service("bank", "fixed", Image=f"shop/fixed{digest}"))
    client = await team.token()
    for path in ("/build?t=shop/agent", "/build?t=shop/lent:1", "/images/shop/web/tag?repo=shop/lent&tag=1"):
        assert "uses it" in (await client.call("POST", path)).message, path
    for query in ("repo=shop/lent&tag=2", "repo=shop/agent&tag=2", "repo=shop/fixed", "repo=shop/web", "repo=shop/A"):
        assert (await client.call("POST", f"/images/shop/web/tag?{query}")).status != 403, query


@pytest.mark.parametrize("kind", ["Secret", "Config"])
@pytest.mark.parametrize("stack", ["shop", "bank"])
@with_team
async def test_data_for_a_protected_job_is_refused(team, kind, stack):
    kinds, spec = f"{kind.lower()}s", named("shop", "web")
    assert (await update(team, team.root, kinds, spec | data("second"))).status == 200
    reference = {f"{kind}ID": team.ids["shop", kinds], f"{kind}Name": "shop_web", "File": FILE}
    await team.create("services", service(stack, top=JOB, **{f"{kind}s": [reference]}, **MORE))
    client = await team.token()
    assert (await update(team, client, kinds, spec | data("second"))).status == 200
    assert (await update(team, client, kinds, spec | data("third"))).status == 403
    assert (await send_release(client, **{f"{kind}s": [spec | data("third")]})).status == 403


@pytest.mark.parametrize(
    ("labels", "text"),
    [
        ({"shoal.notify": "slack:shop_key"}, "http://127.0.0.1:1/a"),
        ({"shoal.notify.heartbeat": "shop_key"}, "http://127.0.0.1:1/a"),
        ({"shoal.acme.dns": "hetzner:shop_key"}, "auth_token=a"),
        ({"shoal.backup.repository": "shop_key"}, base64.b64decode(REPOSITORY).decode().strip()),
    ],
)
@with_team
async def test_secrets_of_the_swarm_are_neither_changed_nor_newly_mounted(team, labels, text):
    secret_id = await team.create("secrets", spec := named("shop", "key") | data(text))
    await team.set_swarm(labels)
    client, reader = (
        await team.token(),
        service(Secrets=[{"SecretID": secret_id, "SecretName": "shop_key", "File": FILE}]),
    )
    assert (await update(team, client, "secrets", spec)).status == 200
    assert (await update(team, client, "secrets", spec | data(f"{text}b"))).message.endswith(":shop_key")
    assert (await create(client, reader)).message.endswith(":shop_key")
    await team.create("services", reader)
    assert (await update(team, client, "services", reader)).status == 200


@with_team
async def test_the_guards_of_a_protected_route_are_not_replaced_by_closer_names(team):
    await team.create("secrets", {"Name": "users"} | data("ann:phrase"))
    await team.create("configs", {"Name": "page"} | data("soon"))
    await team.create("services", service(top={"Name": "login", "Labels": {}}))
    options = {"auth": "secret:users", "maintenance": "config:page", "forward-auth": "login:80"}
    labels = {"shoal.https": "admin.test"} | {f"shoal.https.{key}": value for key, value in options.items()}
    await team.create("services", service(labels=labels))
    client = await team.token()
    for kind, name in (("secrets", "Users"), ("configs", "page")):
        assert (await client.call("POST", f"/{kind}/create", named("shop", name) | data("eve:x"))).status == 403
    assert [(await create(client, service(name=name))).status for name in ("login", "other")] == [403, 201]


@with_team
async def test_a_borrowed_middleware_is_not_changed_but_its_service_is_still_deployed(team):
    def defining(subnet):
        definition = {"traefik.http.middlewares.office.ipallowlist.sourcerange": subnet}
        return service(labels=traefik("shop.test", **definition))

    await team.set_swarm({"shoal.traefik-labels": "true"})
    await team.create("services", defining("192.0.2.0/24"))
    borrowing = service("bank", labels=traefik("bank.test", **{"traefik.http.routers.r.middlewares": "office"}))
    assert "middleware:office" in (await create(await team.token(name="bank", stacks=["bank"]), borrowing)).message
    await team.create("services", borrowing)
    client = await team.token("deploy", "host:shop.test")
    assert (await update(team, client, "services", defining("192.0.2.0/24"))).status == 200
    assert "middleware:office" in (await update(team, client, "services", defining("0.0.0.0/0"))).message


@with_team
async def test_an_automatic_rollback_does_not_return_to_more(team):
    await team.add_task(await team.create("services", service(**MORE)))
    await update(team, team.root, "services", service())
    client = await team.token()
    failing = service(Args=["false"], top={"UpdateConfig": {"FailureAction": "rollback"}})
    assert "would roll back to more" in (await update(team, client, "services", failing)).message
    assert (await update(team, client, "services", service(Args=["false"]))).status == 200


@with_team
async def test_the_job_of_the_floating_address(team):
    await team.create("services", service(top=JOB))
    await team.set_swarm({"shoal.address.job": "shop_new"})
    client, changed = await team.token(), service(top=JOB, Args=["other"])
    assert (await update(team, client, "services", service(top=JOB))).status == 200
    assert "service:shop_new" in (await update(team, client, "services", changed)).message
    assert (await client.call("DELETE", "/services/shop_new")).status == 403
    wide = await team.token("deploy", "service:shop_new", name="wide")
    assert (await update(team, wide, "services", changed)).status == 200


@with_team
async def test_a_protected_service_is_neither_automated_nor_removed(team):
    client = await team.token()
    await send_release(team.root, Services=[service(**MORE)])
    before = team.objects()
    for labels in ({"swarm.cronjob.enable": "true"}, {"shoal.autoscale": "1-9"}, {"shoal.update.auto": "1h"}):
        assert (await update(team, client, "services", service(labels=labels, **MORE))).status == 403
    assert (await client.call("DELETE", "/services/shop_new")).status == 403
    assert (await client.call("POST", "/shoal/stacks/shop/rollback")).status == 403
    assert (await send_release(client, Removed=["shop_new"])).status == 403
    assert team.objects() == before


@with_team
async def test_a_removal_is_planned_only_for_what_the_token_may_remove(team):
    client = await team.token()

    async def status_of(kind, spec):
        body = {kind.capitalize(): [await team.create(kind, spec)]}
        return (await client.call("POST", "/shoal/removals/plan", body)).status

    assert await status_of("services", service(**MORE)) == 403
    for kind in ("services", "networks", "secrets", "configs"):
        assert await status_of(kind, spec_of(kind, "shop", "own")) == 200
        assert await status_of(kind, spec_of(kind, "bank", "other")) == 404


@with_team
async def test_the_store_checks_writes_that_no_request_names(team):
    client = await team.token()
    assert (await client.call("POST", "/networks/create", spec_of("networks", "shop", "new"))).status == 201
    with pytest.raises(Forbidden, match="another stack"):
        await team.store.update(lambda _: [Remove(kind="config", id=team.ids["bank", "configs"])], "token:ci@127.0.0.1")
    previews = await team.token(name="previews", stacks=["pr-*"])
    assert (await create(previews, service("pr-1", Mounts=volume("pr-1_data")))).status == 201
