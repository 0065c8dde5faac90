"""The program that probes the ports of new hosts, asking itself on loopback."""

import contextlib
import io
import json
import socket
import threading
from types import SimpleNamespace

import pytest

from shoal.cli.fleet import port_probe


@pytest.fixture
def probe(monkeypatch, capsys):
    """Its threads normally end with the process. Here, the test's end makes them raise."""
    listeners, alarms = [], []
    errors = SimpleNamespace(suppress=contextlib.suppress)

    def thread(target, args, daemon):
        def answer():
            with contextlib.suppress(EOFError):
                target(*args)

        listeners.append((args[0], threading.Thread(target=answer, daemon=daemon)))
        return listeners[-1][1]

    def end(*_):
        raise EOFError

    def run(port, questions):
        monkeypatch.setattr("sys.argv", ["probe", "mine", port])
        monkeypatch.setattr("sys.stdin", io.StringIO(json.dumps(questions)))
        port_probe.main()
        assert alarms == [port_probe.LIFE_SECONDS]
        assert all(each.daemon for _, each in listeners)
        return json.loads(capsys.readouterr().out)

    stand_ins = {"threading": SimpleNamespace(Thread=thread), "signal": SimpleNamespace(alarm=alarms.append)}
    for name, value in (stand_ins | {"contextlib": errors, "_arrived": []}).items():
        monkeypatch.setattr(port_probe, name, value)
    yield run
    errors.suppress = end
    for listener, each in listeners:
        with listener:
            # this wakes the thread, even if it fails
            with contextlib.suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)
            each.join()


def free_port(kind):
    with socket.socket(type=kind) as holder:
        holder.bind(("127.0.0.1", 0))
        return holder.getsockname()[1]


def test_a_port_of_another_program_only_counts_if_no_mark_is_expected(probe):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = f"{free_port(socket.SOCK_STREAM)}/tcp"
        asked = [(port, "mine"), (port, ""), (port, "other"), (f"{closed.getsockname()[1]}/tcp", "")]
        questions = [["a", "b", "127.0.0.1", *each] for each in asked]
        assert probe(port, questions) == questions[:2]


def test_a_datagram_is_reported_by_both_ends(probe):
    question = ["a", "b", "127.0.0.1", port := f"{free_port(socket.SOCK_DGRAM)}/udp", "mine"]
    # a late answer makes it ask again
    assert probe(port, [question])[:2] == [question, question]


def test_a_port_whose_last_connection_lingers_is_open(probe):
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
        port = f"{server.getsockname()[1]}/tcp"
        server.accept()[0].close()
    question = ["a", "b", "127.0.0.1", port, "mine"]
    assert probe(port, [question]) == [question]
