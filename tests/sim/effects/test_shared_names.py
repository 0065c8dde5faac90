"""One stack takes away what another one uses."""

import json

import pytest

USED = "production loses the name postgres on network shared, by which shop_web reaches data_postgres"


def data_stack(name, aliases=()):
    database = {"image": "busybox", "networks": {"shared": {"aliases": aliases}}}
    return json.dumps({"services": {name: database}, "networks": {"shared": {"name": "shared"}}})


def deploy_both(swarm, variable="URL=pg://postgres:5432/", **others):
    swarm.deploy("data", data_stack("postgres"))
    services = {"web": {"image": "busybox", "environment": [variable], "networks": ["shared"]}, **others}
    swarm.deploy("shop", json.dumps({"services": services, "networks": {"shared": {"external": True}}}))


def test_a_renamed_service_is_a_harmful_effect(swarm):
    deploy_both(swarm)
    assert USED in swarm.deploy("data", data_stack("db"), "--wait --prune --accept-losses")


@pytest.mark.parametrize("line", ["service rm --accept-losses data_postgres", "stop data_postgres"])
def test_other_commands_warn_too(swarm, line):
    deploy_both(swarm)
    assert USED in swarm.shoal(line)


def test_an_alias_keeps_the_name(swarm):
    deploy_both(swarm)
    assert "production loses" not in swarm.deploy("data", data_stack("db", ["postgres"]), "--wait --prune")


def test_a_stack_with_its_own_service_of_that_name_loses_nothing(swarm):
    deploy_both(swarm, postgres={"image": "busybox", "networks": ["shared"]})
    assert "production loses" not in swarm.deploy("data", data_stack("db"), "--wait --prune")


@pytest.mark.parametrize("variable", ["URL=pg://postgres-2/", "PASSWORD=postgres"])
def test_a_name_without_a_known_user_gets_a_line(swarm, variable):
    deploy_both(swarm, variable)
    said = swarm.deploy("data", data_stack("db"), "--wait --prune")
    assert "production loses" not in said
    assert "shop_web can no longer reach data_postgres, postgres" in said


def test_a_stack_stays_whole_if_another_uses_its_network(swarm):
    deploy_both(swarm)
    said = swarm.shoal("stack rm data", fails=True)
    assert "network shared is in use by service shop_web" in said
    assert "nothing was removed" in said
    assert len(swarm.get("/services")) == 2
    assert "production loses" not in swarm.shoal("stack rm data shop")
    assert swarm.get("/services") == []


def test_a_stack_stays_whole_if_another_uses_its_config(swarm):
    swarm.deploy("data", data_stack("postgres"))
    swarm.shoal("config create --label com.docker.stack.namespace=data page -", "text")
    swarm.create("web", "--config page")
    assert "config 'page' is in use" in swarm.shoal("stack rm data", fails=True)
    assert len(swarm.get("/services")) == 2


@pytest.mark.parametrize("command", ["stack rm", "stack rm --force", "service rm"])
def test_a_script_takes_no_name_from_another_stack(swarm, command):
    swarm.shoal("network create --driver overlay shared")
    external = {"networks": {"shared": {"external": True}}}
    swarm.deploy(
        "data", json.dumps({"services": {"postgres": {"image": "busybox", "networks": ["shared"]}}} | external)
    )
    web = {"image": "busybox", "environment": ["URL=pg://postgres:5432/"], "networks": ["shared"]}
    swarm.deploy("shop", json.dumps({"services": {"web": web}} | external))
    name = "data" if "stack" in command else "data_postgres"
    assert "nothing was removed" in swarm.shoal(f"{command} {name}", fails=True)
    assert len(swarm.get("/services")) == 2
    assert USED in swarm.shoal(f"{command} --accept-losses {name}")
    assert len(swarm.get("/services")) == 1


@pytest.mark.parametrize(
    ("content", "is_used"),
    [
        ("# once for postgres\nlisten 80\n  # server postgres:5432\n", False),
        ("# a pool\nserver postgres # one\n", True),
    ],
)
def test_a_comment_in_a_config_reaches_nothing(swarm, content, is_used):
    swarm.deploy("data", data_stack("postgres"))
    services = {"web": {"image": "busybox", "configs": ["site"], "networks": ["shared"]}}
    shop = {"services": services, "configs": {"site": {"content": content}}, "networks": {"shared": {"external": True}}}
    swarm.deploy("shop", json.dumps(shop))
    assert (USED in swarm.shoal("service rm --accept-losses data_postgres")) == is_used
