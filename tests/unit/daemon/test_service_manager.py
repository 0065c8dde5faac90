"""Communication with systemd."""

from __future__ import annotations

import asyncio
import os
import socket
from pathlib import Path

import pytest

from shoal.daemon.host import systemd as service_manager
from shoal.daemon.host.systemd import ServiceManager, is_machine_going_down


@pytest.mark.parametrize("abstract", [False, True])
def test_systemd_is_notified_only_by_the_daemon_itself(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, abstract: bool
) -> None:
    address = f"@{tmp_path}/notify" if abstract else str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(address.replace("@", "\0", 1))
        systemd.settimeout(10)
        monkeypatch.setenv("NOTIFY_SOCKET", address)
        manager = ServiceManager()
        assert "NOTIFY_SOCKET" not in os.environ
        manager.notify_ready()
        manager.notify_stopping()

        async def wait() -> None:
            extending = asyncio.create_task(manager.extend_timeout())
            await asyncio.to_thread(lambda: heard.append(systemd.recv(100)))
            extending.cancel()

        heard = [systemd.recv(100), systemd.recv(100)]
        asyncio.run(wait())
    assert heard == [b"READY=1", b"STOPPING=1", b"EXTEND_TIMEOUT_USEC=60000000"]


def test_no_notifications_without_systemd(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    ServiceManager().notify_ready()
    monkeypatch.setattr(service_manager, "SYSTEMD_IS_RUNNING", tmp_path / "none")
    assert not is_machine_going_down()


@pytest.mark.parametrize(("state", "expected"), [("running", False), ("degraded", False), ("stopping", True)])
def test_shutdown_of_the_machine_is_detected(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, state: str, expected: bool
) -> None:
    program = tmp_path / "systemctl"
    # systemctl exits with 1 in all states but "running"
    program.write_text(f'#!/bin/sh\n[ "$1" = is-system-running ] && echo {state}\nexit 1\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(service_manager, "SYSTEMD_IS_RUNNING", tmp_path)
    assert is_machine_going_down() is expected
