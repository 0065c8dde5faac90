"""A real Prometheus with the manual's configuration answers the queries of the board."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import textwrap

import pytest

from tests.system.daemon import REPOSITORY
from tests.system.lab import running_lab
from tests.system.routes.web import Web, app_words
from tests.waiting import wait_for

PROMETHEUS = shutil.which("prometheus", path=f"{REPOSITORY}/.cache/prometheus/bin:{os.environ['PATH']}")
pytestmark = [pytest.mark.root, pytest.mark.skipif(not PROMETHEUS, reason="needs prometheus")]


def test_every_panel_of_the_board_has_data(tmp_path) -> None:
    page = (REPOSITORY / "docs/how-to/traefik-portainer-prometheus.md").read_text()
    configuration = textwrap.dedent(re.search(r" +scrape_configs:[^`]+", page)[0])
    panels = json.loads((REPOSITORY / "packaging/grafana-board.json").read_text())["panels"]
    with running_lab(managers=1, workers=2, flags=("--metrics-addr", "0.0.0.0:9323")) as lab:
        web = Web(lab)
        addresses = (node.address for node in lab.nodes)
        (tmp_path / "prometheus.yml").write_text(re.sub(r"10\.0\.0\.\d", lambda _: next(addresses), configuration))
        web.manager.shoal(
            "service", "create", "-d", "--name=shop", "--https=shop.test", "--https-port=8000", *app_words()
        )
        web.manager.shoal("service", "create", "-d", "--name=short", "--constraint=node.id==none", "busybox", "true")
        web.trust_the_swarm()
        web.until(200, "https://shop.test/")

        def query(expression: str) -> list:
            url = "http://127.0.0.1:9090/api/v1/query"
            reply = web.manager.execute(
                "curl", "-s", "--noproxy", "*", "--data-urlencode", f"query={expression}", url, check=False
            )
            return json.loads(reply.stdout)["data"]["result"] if reply.stdout.startswith("{") else []

        flags = (f"--config.file={tmp_path}/prometheus.yml", f"--storage.tsdb.path={tmp_path}/data")
        with subprocess.Popen(web.manager.command_line(PROMETHEUS, *flags)) as prometheus:
            try:
                wait_for(lambda: len(query('up{job="shoal"} == 1')) == 3, "all nodes are scraped", 90)
                for expression in (target["expr"] for panel in panels for target in panel["targets"]):
                    wait_for(lambda expression=expression: query(expression), expression, 90)
            finally:
                prometheus.kill()
