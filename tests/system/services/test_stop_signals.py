"""What a release's stop signal reaches in a real container, and which programs get time for their job."""

import json

import pytest

from tests.system.lab import running_lab

pytestmark = pytest.mark.root

# like npm with Debian's shell, it ends at the signal without passing that on
NPM = '#!/bin/sh\ntrap "exit 1" TERM; sh /worker & wait\n'
WORKER = 'trap "sleep 13; echo finished; exit" TERM; while :; do sleep 1; done'


def test_only_a_program_that_handles_its_signal_may_finish_its_job(tmp_path):
    for name, text in {"npm": NPM, "worker": WORKER}.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    programs = {
        "direct": {"command": "sh /worker"},
        "npm": {"command": "npm run worker"},
        "shell": {"command": ["sh", "-c", "sh /worker; true"]},
    }
    with running_lab(managers=1, workers=0) as lab:
        node = lab.node("m1")
        for release in (1, 2):
            common = {"image": "busybox", "restart": "always", "environment": {"RELEASE": release}}
            common["volumes"] = ["./npm:/bin/npm:ro", "./worker:/worker:ro"]
            services = {name: common | program for name, program in programs.items()}
            (tmp_path / "compose.json").write_text(json.dumps({"services": services}))
            node.shoal("deploy", "-c", str(tmp_path / "compose.json"), "--resolve-image", "never", "shop")
        logs = {name: node.shoal("service", "logs", "--raw", f"shop_{name}").stdout for name in programs}
        assert logs == {"direct": "finished\n", "npm": "finished\n", "shell": ""}
        assert "killed 10 s after" in node.shoal("service", "ps", "--no-trunc", "shop_shell").stdout
