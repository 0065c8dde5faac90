"""What isn't used isn't loaded, and what the daemon loads late works all the same."""

from __future__ import annotations

import os
import subprocess
import sys
import time

import pytest

from shoal.ca.root import Subject, create_root, make_request, sign_request
from shoal.model.states import Role

UNUSED = (
    "shoal.etcd.driver",
    "shoal.api.endpoints.",
    "shoal.daemon.doctor.",
    "shoal.engine.keeper.streams",
    "acme",
    "yaml",
    "rich",
    "apprise",
)
CLIENTS = """
import asyncio, ssl, sys
import shoal.daemon.main
from aiohttp import web
from shoal.core.status.notifications.formats import WebhookRequest
from shoal.engine.images.archives.web_archive import open_archive
from shoal.engine.plugins.client import PluginClient
from shoal.manager.status.webhook import post

async def archive(url):
    async with open_archive(url):
        pass

async def respond(request):
    return web.json_response({})

async def main():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[1])
    runner = web.ServerRunner(web.Server(respond))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    url = f"https://localhost:{runner.addresses[0][1]}"
    calls = post(url, WebhookRequest(body=b"", headers={})), archive(url), PluginClient("p", url)._post("M", b"")
    message = WebhookRequest(body=b'{"body": "a"}', headers={}, is_for_apprise=True)
    calls += (post(url.replace("https", "jsons"), message),)
    print(*[isinstance(each, Exception) for each in await asyncio.gather(*calls, return_exceptions=True)])

asyncio.run(main())
"""


def run(program, *arguments, **variables):
    command = [sys.executable, "-c", program, *arguments]
    return subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=True).stdout


def test_the_daemon_starts_without_features_that_may_never_be_used():
    loaded = run("import sys, shoal.daemon.main, shoal.daemon.node, shoal.daemon.server.listeners; print(*sys.modules)")
    assert "shoal.manager.manager" in loaded.split()
    assert [name for name in loaded.split() if name.startswith(UNUSED)] == []


@pytest.mark.parametrize("is_trusted", [True, False])
def test_clients_of_other_servers_trust_the_authorities_of_the_host(tmp_path, is_trusted):
    root, made = create_root(time.time_ns()), make_request()
    subject = Subject(node_id="localhost", role=Role.WORKER, cluster_id="c")
    (tmp_path / "server.pem").write_text(sign_request(root, made.request, subject, time.time_ns(), 10**12) + made.key)
    (tmp_path / "trusted.pem").write_text((root if is_trusted else create_root(time.time_ns())).certificate)
    have_failed = run(CLIENTS, tmp_path / "server.pem", SSL_CERT_FILE=str(tmp_path / "trusted.pem"))
    assert have_failed.split() == [str(not is_trusted)] * 4
