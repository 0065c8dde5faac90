"""`shoal fleet up` and `replace` bring hosts into the swarm in a safe order."""

import pytest

from shoal.cli.fleet.forming import Forming, write_context
from shoal.cli.fleet.replacing import replace_node
from shoal.client.connection import RemoteError
from shoal.core.fleet.forming import Wish
from shoal.errors import ShoalError


def up(fleet, managers="ab", **wish):
    fleet.events.clear()
    forming = Forming(fleet.remotes, Wish(managers=tuple(managers), **wish))
    plan = forming.plan()
    assert not plan.obstacles
    forming.form(forming.install(plan))
    assert {host.node()["Status"]["State"] for host in fleet.remotes} == {"ready"}
    return fleet.events


def test_managers_join_before_workers_and_a_second_run_changes_nothing(fleet, packages, capsys):
    for name, version in (("a", "2"), ("c", ""), ("b", "2")):
        fleet.add(name, version=version)
    assert up(fleet, packages=packages) == [
        "install 2 on c",
        "init a as manager",
        "join b as manager",
        "join c as worker",
    ]
    request = fleet.hosts["c"].shoal.requests["/swarm/join"][1]
    assert (request["AdvertiseAddr"], request["RemoteAddrs"]) == ("10.0.0.2:2377", ["10.0.0.1:2377", "10.0.0.3:2377"])
    said = capsys.readouterr().out
    assert "a      manager   10.0.0.1   create the swarm\n" in said
    for text in ("Networks are not encrypted", "Note: with two", "a: creating", "c: joining as a worker", "c: ready"):
        assert text in said
    assert fleet.spec["Labels"] == {}
    assert up(fleet) == []
    assert "PLAN" not in capsys.readouterr().out
    assert up(fleet, "abc") == ["update c as manager"]


def test_a_migration_chooses_ids_addresses_and_settings(fleet):
    forming = Forming([host := fleet.add("a")], Wish(managers=("a",)), {"a": "10.9.9.9"})
    forming.form(forming.plan(), {"SubnetSize": 25}, {"a": "former"})
    request = host.shoal.requests["/swarm/init"][1]
    assert (request["NodeID"], request["AdvertiseAddr"], request["SubnetSize"]) == ("former", "10.9.9.9:2377", 25)


@pytest.mark.parametrize(("text", "error"), [("bad token", "bad token"), ("continue in the background", "d to join")])
def test_only_a_slow_join_is_waited_for(formed, text, error):
    formed.add("d")
    formed.answers["/swarm/join"] = RemoteError(text, 503)
    with pytest.raises(ShoalError, match=error):
        up(formed)


def test_hosts_with_new_addresses_are_told_each_others(formed):
    for host in formed.remotes:
        host.address = host.address.replace("10.0.", "10.7.")
    up(formed)
    told = {"Addresses": {"a": "10.7.0.1", "b": "10.7.0.2", "c": "10.7.0.3"}}
    assert [host.shoal.requests["/shoal/swarm/addresses"][1] for host in formed.remotes] == [told] * 3


def replace(fleet, packages, name, force=True):
    replace_node(fleet.hosts["a"], name, fleet.hosts["new"], packages, encrypts=None, force=force)


@pytest.mark.parametrize(("name", "role"), [("b", "manager"), ("c", "worker")])
def test_a_dead_node_is_demoted_first_and_removed_last(formed, packages, capsys, name, role):
    formed.hosts[name].is_off, formed.hosts[name].spec["Labels"] = True, {"zone": "east"}
    new, whole_at = formed.add("new", version=""), formed.now + 500
    members = {"Service": "db", "Replicas": 3, "Waits": []}
    formed.answers["/shoal/members"] = lambda: [members | {"Ready": 2 + (formed.now > whole_at)}]
    with pytest.raises(ShoalError, match="can't tell what only that node has"):
        replace(formed, packages, name, force=False)
    formed.answers["/shoal/host-failures"] = [{"NodeID": name, "Loses": []}]
    for _ in range(2):
        replace(formed, packages, name, force=False)
    assert formed.events == [
        "install 2 on new",
        f"update {name} as worker",
        f"join new as {role}",
        f"update new as {role}",
        f"remove {name}",
    ]
    assert new.spec["Labels"] == {"zone": "east"}
    said = capsys.readouterr().out
    for text in ("install 2, join", f"Removed node {name}", "db has 2 of 3", "No service lacks", "has joined already"):
        assert text in said


def test_a_node_that_returns_meanwhile_is_not_replaced(formed, packages):
    formed.hosts["b"].is_off = True
    formed.add("new", version="")
    with pytest.raises(ShoalError, match="needs a package"):
        replace(formed, (), "b")
    formed.after["install 2 on new"] = lambda: setattr(formed.hosts["b"], "is_off", False)
    with pytest.raises(ShoalError, match="node b"):
        replace(formed, packages, "b")
    assert formed.events == ["install 2 on new"]


def test_a_context_that_leads_elsewhere_stays(formed, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    formed.hosts["a"].failing["command -v docker"] = "/usr/bin/docker"
    for _ in range(2):
        write_context("shop", formed.hosts["a"], ["a", "b"])
        said = capsys.readouterr().out
        assert said == "For docker: docker context use shop\nFor shoal:  export SHOAL_HOST=ssh://a,ssh://b\n"
    write_context("shop", formed.hosts["b"])
    said = capsys.readouterr().out
    assert all(text in said for text in ("leads elsewhere", "its own command"))
    assert "ssh://a/" in next(tmp_path.rglob("meta.json")).read_text()


def test_a_user_with_sudo_is_admitted_on_every_host(formed, capsys):
    for host, said in zip(formed.remotes, ("", "added", "no-group"), strict=True):
        host.needs_sudo, host.failing["gpasswd"] = True, said
    assert up(formed) == ["new logins to b"]
    assert "c: warning: only root may use shoald" in capsys.readouterr().out


def test_an_obstacle_that_appears_with_the_installation_stops_the_command(fleet, packages, monkeypatch):
    forming = Forming([fleet.add(name, version="") for name in "ab"], Wish(managers=("a",), packages=packages))
    plan = forming.plan()
    monkeypatch.setattr("shoal.cli.fleet.forming.probe", lambda *_: set())
    with pytest.raises(ShoalError, match="isn't reached"):
        forming.install(plan)


def test_workers_do_not_count_as_managers(fleet):
    fleet.add("c", "worker")
    fleet.spec["Labels"] = None
    assert Forming([fleet.add("a", "manager")], Wish(managers=("a",))).plan().notes == ()


def test_a_node_that_is_merely_cut_off_has_not_moved(formed):
    formed.answers["/shoal/swarm/session"] = {"Connected": False}
    assert {each.step for each in Forming(formed.remotes, Wish(managers=("a",))).plan().hosts} == {"stay"}


@pytest.mark.parametrize(("is_connected", "text"), [(False, "to find the managers"), (True, "to store its managers")])
def test_new_addresses_must_take_effect(formed, is_connected, text):
    def ignore():
        formed.answers["/shoal/swarm/session"] = {"Connected": is_connected}
        return {}

    formed.hosts["a"].address, formed.answers["/shoal/swarm/addresses"] = "10.7.0.1", ignore
    with pytest.raises(ShoalError, match=text):
        up(formed)


def test_a_context_that_cannot_be_written_is_an_error(fleet, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", "/dev/null")
    with pytest.raises(ShoalError, match="Not a directory"):
        write_context("shop", fleet.add("a"))
