"""What a `deploy` token may write, and that each refusal names a grant which helps."""

from __future__ import annotations

import base64
import json
import typing

import msgspec

from shoal.core.services.kept_mounts import kept_mounts, with_kept_volume
from shoal.core.settings.service import SERVICE
from shoal.core.tokens.admission import Admission
from shoal.core.tokens.fields import FIELDS, SETTINGS
from shoal.core.tokens.scope import OwnedSpec
from shoal.language.golang_json import decode_body
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.specs import ServiceSpec
from shoal.model.tokens import TOKENS
from tests.unit.tokens.team import named, service, spec_of, with_team


def test_every_field_is_classified():
    def walk(kind):
        if isinstance(kind, type) and issubclass(kind, msgspec.Struct) and kind.__struct_fields__:
            allowed, restricted = map(str.split, FIELDS.get(kind.__name__, ("", "")))
            assert sorted(allowed + restricted) == sorted(kind.__struct_fields__), f"classify {kind} in fields.py"
            for field in msgspec.structs.fields(kind):
                if field.name in allowed:
                    walk(field.type)
        for each in typing.get_args(kind):
            walk(each)

    walk(OwnedSpec)


def test_every_setting_is_classified():
    assert sorted(" ".join(SETTINGS).split()) == sorted(each.removeprefix("shoal.") for each in SERVICE)


def mounting(kind, source, **more):
    return service(Mounts=[{"Type": kind, "Source": source, "Target": "/data", **more}])


def routed(**options):
    labels = {f"shoal.https.{key.replace('_', '-')}": value for key, value in options.items()}
    return service(labels={"shoal.https": "shop.example.com", "shoal.https.port": "80", **labels})


def traefik(host, **more):
    return {
        "traefik.enable": "true",
        "traefik.http.routers.r.rule": f"Host(`{host}`)",
        "traefik.http.services.r.loadbalancer.server.port": "80",
        **more,
    }


FILE = {"Name": "f", "UID": "0", "GID": "0", "Mode": 292}
NEEDS = [
    (mounting("bind", "/run/shoal/shoal.sock"), "bind:/run/shoal/shoal.sock"),
    (mounting("bind", "/srv/shop/../.."), "bind:/srv/shop/../.."),
    (mounting("bind", "/srv/shop/link"), "bind:/srv/shop/link"),
    (mounting("bind", "/srv/shop", BindOptions={"Propagation": "rshared"}), "field:Propagation"),
    (mounting("volume", "bank_data"), "volume:bank_data"),
    (mounting("volume", "shop_eu_data"), "volume:shop_eu_data"),
    (mounting("volume", "shop_{{.Node.Hostname}}"), "volume:shop_{{.Node.Hostname}}"),
    (
        mounting("volume", "shop_x", VolumeOptions={"DriverConfig": {"Options": {"o": "bind", "device": "/"}}}),
        "field:DriverConfig",
    ),
    (mounting("tmpfs", "", TmpfsOptions={"Options": [["suid"]]}), "field:TmpfsOptions"),
    (mounting("tmpfs", "", TmpfsOptions={"Options": [["exec"], ["dev"]]}), "field:TmpfsOptions"),
    (mounting("image", "bank/web"), "image:bank/web"),
    (service(Image="docker.io/bank/web:2"), "image:bank/web"),
    (service(CapabilityAdd=["cap_sys_admin"]), "capability:SYS_ADMIN"),
    (service(CapabilityAdd=["ALL"]), "capability:ALL"),
    (service(Privileges={"Seccomp": {"Mode": "unconfined"}}), "field:Seccomp"),
    (service(Privileges={"AppArmor": {"Mode": "disabled"}}), "field:AppArmor"),
    (service(Sysctls={"kernel.shmmax": "1"}), "field:Sysctls"),
    (service(OomScoreAdj=-1000), "field:OomScoreAdj"),
    (service(Secrets=[{"SecretName": "bank_web", "File": FILE}]), "secret:bank_web"),
    (service(Configs=[{"ConfigName": "bank_web", "File": FILE}]), "config:bank_web"),
    (service(Labels={"Traefik.enable": "true"}), "label:traefik"),
    (service(task={"LogDriver": {"Name": "syslog"}}), "field:LogDriver"),
    (service(task={"Networks": [{"Target": "host"}]}), "network:host"),
    (service(top={"Networks": [{"Target": "bank_web"}]}), "network:bank_web"),
    (service(task={"Networks": [{"Target": "shop_eu_web", "Aliases": ["bank_web"]}]}), "field:Aliases"),
    (service(top={"EndpointSpec": {"Ports": [{"TargetPort": 22, "PublishedPort": 22}]}}), "port:22"),
    (service(labels={"shoal.privileged": "true"}), "label:shoal.privileged"),
    (service(labels={"shoal.pid-mode": "host"}), "label:shoal.pid-mode"),
    (service(labels={"shoal.backup.repository": "shop_web"}), "repository:shop_web"),
    (service(labels={"shoal.depends-on": "bank_web"}), "service:bank_web"),
    (service(labels={"shoal.https": "BANK.example.com/x", "shoal.https.port": "80"}), "host:bank.example.com"),
    (service(labels=traefik("bank.example.com", **{"shoal.https.traefik": "true"})), "host:bank.example.com"),
    (routed(auth="secret:bank_web"), "secret:bank_web"),
    (routed(maintenance="config:bank_web", compress="true"), "config:bank_web"),
    (routed(forward_auth="bank_web:80/verify"), "service:bank_web"),
]
USUAL = ("host:shop.example.com", "network:shop_eu_web")


@with_team
async def test_what_reaches_beyond_the_stack_is_refused_with_the_grant_that_allows_it(team):
    await team.add_stack("shop_eu")
    client = await team.token("deploy", "bind:/srv/shop", *USUAL)
    before, token = team.objects(), TOKENS.get(team.store.view, "ci")
    for spec, grant in NEEDS:
        for path, body in (("/services/create", spec), ("/shoal/stacks/check", {"Services": [spec]})):
            reply = await client.call("POST", path, body)
            assert reply.status == 403, (grant, reply.body)
            assert reply.message.endswith((grant, grant.replace(":", " "))), reply.message
        wider = Admission(team.store.view, replace(token, grants=(*token.grants, grant)))
        assert wider.unmet_needs_to_write(decode_body(json.dumps(spec).encode(), ServiceSpec)) == []
    assert team.objects() == before


@with_team
async def test_ordinary_services_need_no_grant(team):
    client = await team.token("deploy", "host:*.example.com")
    specs = (
        mounting("volume", "shop_data-{{.Task.Slot}}", VolumeOptions={"DriverConfig": {"Name": "local"}}),
        mounting("volume", "{{.Service.Name}}"),
        mounting("tmpfs", ""),
        mounting("tmpfs", "", TmpfsOptions={"Options": [["exec"], ["uid", "33"]]}),
        routed(compress="true", **{"response-header.X-Team": "shop"}),
        service(CapabilityAdd=["NET_BIND_SERVICE"], Sysctls={"net.core.somaxconn": "9"}, Image="shop/web:2"),
        service(task={"Networks": [{"Target": "shop_web", "Aliases": ["db"]}], "LogDriver": {"Name": "local"}}),
    )
    for number, spec in enumerate(specs):
        reply = await client.call("POST", "/services/create", spec | {"Name": f"shop_{number}"})
        assert reply.status == 201, reply.body


@with_team
async def test_names_labels_and_ids_lead_to_no_other_stack(team):
    await team.token(name="eu", stacks=["shop_eu", "shop"])
    client = await team.token()
    before = team.objects()
    for kind, spec in (
        ("services", service(top={"Labels": {}})),
        ("services", service(top={"Name": "bank_db"})),
        ("services", service(name="eu_db")),
        ("services", service("bank")),
        ("services", service("bank", "web")),
        ("services", service(Labels={NAMESPACE_LABEL: "bank"})),
        ("services", service(Image="sha256:" + "a" * 64)),
        ("services", service(Image="{{.Service.Name}}")),
        ("services", service(task={"Networks": [{"Target": team.ids["bank", "networks"][:9]}]})),
        ("secrets", spec_of("secrets", "shop") | {"Name": "backups"}),
        ("secrets", named("shop", "x") | {"Driver": {"Name": "vault"}}),
        ("networks", named("shop", "x") | {"Driver": "macvlan"}),
        ("networks", spec_of("networks", "shop", "x") | {"Ingress": True}),
        ("networks", spec_of("networks", "shop", "x") | {"IPAM": {"Config": [{"Subnet": "10.0.0.0/8"}]}}),
    ):
        assert (await client.call("POST", f"/{kind}/create", spec)).status == 403, spec
    assert team.objects() == before


async def update(team, client, kind, spec, query=""):
    version = (await team.root.get(f"/{kind}/{spec['Name']}"))["Version"]["Index"]
    return await client.call("POST", f"/{kind}/{spec['Name']}/update?version={version}{query}", spec)


@with_team
async def test_what_an_administrator_has_given_is_not_inherited(team):
    client = await team.token()
    task = await team.add_task(await team.create("services", mounting("bind", "/")))
    assert "as it is deployed: Mounts" in (await update(team, client, "services", service())).message
    assert (await client.call("POST", "/shoal/services/shop_new/run", {"Args": ["sh"]})).status == 403
    assert (await update(team, team.root, "services", service())).status == 200
    assert (await update(team, client, "services", service(), "&rollback=previous")).status == 403
    assert (await client.call("POST", f"/containers/{task}/exec", {"Cmd": ["sh"]})).status == 403
    assert (await client.call("POST", "/containers/shop_web/exec", {"Cmd": ["sh"], "Privileged": True})).status == 403
    reply = await client.call("POST", "/shoal/services/shop_web/run", {"Args": ["sh"]})
    assert reply.status == 201, reply.body


@with_team
async def test_new_data_of_a_secret_does_not_roll_out_to_another_stack(team):
    reference = {"SecretID": team.ids["shop", "secrets"], "SecretName": "shop_web", "File": FILE}
    await team.create("services", service("bank", Secrets=[reference]))
    reply = await update(team, await team.token(), "secrets", named("shop", "web") | {"Data": "bmV3"})
    assert (reply.status, "another stack" in reply.message) == (403, True)


@with_team
async def test_images_get_only_names_of_the_stack(team):
    client = await team.token()
    for name in ("postgres", "bank/web", "shopping", "shop-x.example.com/web"):
        for path in (f"/build?t=shop/web&t={name}", f"/images/shop/web/tag?repo={name}"):
            assert (await client.call("POST", path)).status == 403, path
    for query in ("networkmode=host", "remote=git://127.0.0.1/x", "version=2", "outputs=x", "cachefrom=x"):
        assert (await client.call("POST", f"/build?t=shop/web&{query}")).status == 403, query


@with_team
async def test_backups_are_not_pointed_elsewhere_through_their_secret(team):
    data = base64.b64encode(b"RESTIC_REPOSITORY=/srv/backups\nRESTIC_PASSWORD=phrase\n").decode()
    await team.create("secrets", {"Name": "backups", "Data": data})
    await team.create("secrets", own := named("shop", "backups") | {"Data": data})
    database = mounting("volume", "shop_data")
    database["Labels"]["shoal.backup.repository"] = "shop_backups"
    await team.create("services", database)
    client = await team.token(stacks=["*"])
    assert (await client.call("GET", "/secrets/backups")).status == 404
    own["Data"] = base64.b64encode(b"RESTIC_REPOSITORY=/etc\nRESTIC_PASSWORD=phrase\n").decode()
    assert "repository:shop_backups" in (await update(team, client, "secrets", own)).message


@with_team
async def test_a_kept_volume_needs_no_grant_and_no_client_can_claim_one(team):
    client = await team.token()
    claimed = mounting("volume", "blog_data", Kept={"Slot": 1})
    service_id = (await client.call("POST", "/services/create", claimed)).json["ID"]
    assert team.store.view.service(service_id).spec.task_template.container_spec.mounts == ()
    stored = team.store.view.service(service_id)
    kept = replace(stored, spec=with_kept_volume(stored.spec, "/data", "a" * 64, 1), spec_version=2)
    await team.store.update(lambda _view: [Replace(object=kept)])
    assert (await update(team, client, "services", service(Env=["A=b"]))).status == 200
    assert kept_mounts(team.store.view.service(service_id).spec) == kept_mounts(kept.spec)
