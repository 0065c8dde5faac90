"""Commands and probes on hosts, with an ssh that runs them on this machine."""

import os
import socket
import sys
from pathlib import Path

import pytest

from shoal.cli.fleet import port_probe
from shoal.cli.fleet.remote import connected
from shoal.cli.fleet.survey import closed_web_ports, probe
from shoal.core.fleet.hosts import Host, Membership, Ports
from shoal.errors import ShoalError
from shoal.model.base import replace

PROGRAMS = {
    "ssh": """echo "$*" >>"$0.log"
case "$*" in *" -O exit "*) exit ;; *" -G "*) printf 'user x\\nhostname real.test\\n'; exit ;; esac
case "$*" in *" -l "*) export ID=1000 ;; esac
printf "[a greeting] pid 1"; for last; do :; done; exec sh -c "$last" """,
    "id": "echo a greeting; echo ${ID:-0}",
    "sudo": '[ -z "$ASKS" ] || { echo a password is required >&2; exit 1; }; shift; ID=0 exec "$@"',
}


@pytest.fixture(autouse=True)
def programs(tmp_path, monkeypatch):
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{Path(sys.executable).parent}:{os.environ['PATH']}")


def test_commands_run_as_root_with_their_words_unchanged(tmp_path):
    with connected(["a", "ann@b:2222"]) as remotes:
        assert [remote.needs_sudo for remote in remotes] == [False, True]
        for remote in remotes:
            assert remote.script('id | tail -1; echo "$1"; cat', "$x; y", content=b"input") == "0\n$x; y\ninput"
            assert remote.dialed_host() == "real.test"
    *_, of_b, of_a = (tmp_path / "ssh.log").read_text().splitlines()
    assert of_b.endswith("/1 -l ann -p 2222 -O exit -- b")
    assert of_a.endswith("/0 -O exit -- a")


@pytest.mark.parametrize(
    ("script", "seconds", "text"),
    [
        ("echo secret; echo why >&2; false", 60, "why"),
        ("echo secret; exit 3", 60, "a command ended with status 3"),
        ("true", 0, "no result within 0 s"),
    ],
)
def test_a_failure_names_its_host_and_never_shows_the_output(script, seconds, text):
    with connected(["a"]) as (remote,), pytest.raises(ShoalError, match=f"^a: {text}$"):
        remote.script(script, timeout_seconds=seconds)


@pytest.mark.parametrize(
    ("names", "variable", "text"),
    [("a a", "X", "named twice"), ("ann@a", "ASKS", "sudo without a password"), ("a", "PATH", "install openssh")],
)
def test_what_keeps_from_logging_in(monkeypatch, names, variable, text):
    monkeypatch.setenv(variable, "/nonexistent")
    with pytest.raises(ShoalError, match=text), connected(names.split()):
        pass


def free_port(kind):
    with socket.socket(type=kind) as holder:
        holder.bind(("", 0))
        return holder.getsockname()[1]


def test_a_new_host_is_asked_on_all_ports_and_a_member_on_one():
    ports = Ports(
        node=free_port(socket.SOCK_STREAM), data=free_port(socket.SOCK_DGRAM), wireguard=free_port(socket.SOCK_DGRAM)
    )
    new = Host(name="a", python=(3, 7), addresses=("127.0.0.1",))
    member = replace(new, name="b", membership=Membership(state="active", address="127.0.0.2"))
    with connected(["a", "b"]) as remotes:
        to_new = {("b", "a", "127.0.0.1", port) for port in ports.named}
        assert probe(remotes, [new, member], ports) == {*to_new, ("a", "b", "127.0.0.2", ports.named[0])}
        without_python = replace(new, python=())
        assert probe(remotes, [without_python, member], ports) is None
        assert probe(remotes[:1], [without_python], ports) == set()


def test_a_port_is_reached_only_if_the_right_host_answers(monkeypatch):
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        question = ["a", "127.0.0.1", f"{silent.getsockname()[1]}/tcp"]
        assert not port_probe._is_reached([*question, ""])
        silent.listen()
        assert port_probe._is_reached([*question, ""])
        monkeypatch.setattr(port_probe, "ATTEMPT_SECONDS", 0.01)
        assert not port_probe._is_reached([*question, "mark"])


def test_a_host_that_refuses_root_is_quoted(tmp_path):
    (tmp_path / "ssh").write_text("#!/bin/sh\necho Please login as the user ubuntu; exit 142")
    with pytest.raises(ShoalError, match="root@a: Please login as the user ubuntu"), connected(["root@a"]):
        pass


def test_web_ports_are_tried_from_this_machine(monkeypatch):
    with socket.socket() as deaf, connected(["a"]) as (remote,):
        deaf.bind(("", 0))
        ports = (f"{free_port(socket.SOCK_STREAM)}/tcp", f"{deaf.getsockname()[1]}/tcp")
        monkeypatch.setattr("shoal.cli.fleet.survey.WEB_PORTS", ports)
        monkeypatch.setattr(remote, "dialed_host", lambda: "127.0.0.1")
        assert closed_web_ports(remote, Host(name="a", python=(3, 7))) == [ports[1]]
        assert closed_web_ports(remote, Host(name="a")) == []


def test_a_daemon_that_cannot_be_reached_is_reported_with_the_reason(tmp_path):
    with connected(["a"]) as (remote,):
        (tmp_path / "ssh").write_text("#!/bin/sh\necho Connection timed out >&2; exit 255")
        with pytest.raises(ShoalError, match="Connection timed out"):
            remote.shoal.get("/_ping")
