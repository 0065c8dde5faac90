"""Gives the same labels to a real Traefik and to Shoal, sends both the same requests, and compares what is seen."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from shoal.core.routes.traefik.middlewares import _READERS, _WITHOUT_EFFECT
from shoal.network.routes import layout
from tests.system.free_ports import free_port
from tests.system.routes.loopback import (
    Response,
    routes_for,
    running,
    running_application,
    running_haproxy,
    send,
)
from tests.system.routes.test_options import login
from tests.waiting import wait_for

# where scripts/setup --gate puts it
CACHED = Path(__file__).parents[3] / ".cache" / "traefik" / "bin" / "traefik"
TRAEFIK = os.environ.get("TRAEFIK") or shutil.which("traefik") or shutil.which(CACHED)
pytestmark = [pytest.mark.root, pytest.mark.skipif(not TRAEFIK, reason="TRAEFIK names no program")]

# They are defined by a service of their own. Each is the only middleware of the host with its name.
MIDDLEWARES = {
    "add": "addprefix.prefix=/v1",
    "allow": "ipallowlist.sourcerange=127.0.0.0/8,::1",
    "deny": "ipwhitelist.sourcerange=192.0.2.0/24",
    "basic": "basicauth.users=ann:$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/",
    "bcrypt": "basicauth.users=ann:$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC realm=r "
    "removeheader=true headerfield=Remote-User",
    "body": "buffering.maxrequestbodybytes=10",
    "chain": "chain.middlewares=cors,custom,basic,strip,add",
    "gzip": "compress=true",
    "type": "contenttype=true",
    "forward": "forwardauth.address=http://AUTH/verify authresponseheaders=Remote-User,X-Missing",
    "cookies": "forwardauth.address=http://AUTH/verify authresponseheaders=Remote-User authrequestheaders=Cookie "
    "addauthcookiestoresponse=fresh",
    "custom": "headers.customrequestheaders.X-A=1 customrequestheaders.Cookie= customresponseheaders.X-B=2;%s "
    "customresponseheaders.X-Powered-By=",
    "secure": "headers.stsseconds=9 stsincludesubdomains=true stspreload=true framedeny=true browserxssfilter=true "
    "contenttypenosniff=true contentsecuritypolicy=a contentsecuritypolicyreportonly=b referrerpolicy=c "
    "permissionspolicy=d",
    "frame": "headers.framedeny=true customframeoptionsvalue=SAMEORIGIN custombrowserxssvalue=0",
    "cors": "headers.accesscontrolalloworiginlist=https://o.test accesscontrolallowmethods=GET,PUT "
    "accesscontrolallowheaders=X-A accesscontrolmaxage=5 accesscontrolallowcredentials=true addvaryheader=true",
    "any": "headers.accesscontrolalloworiginlist=* accesscontrolmaxage=1",
    "rate": "ratelimit.average=1 period=24h burst=3",
    "moved": r"redirectregex.regex=^https?://(?:www\.)?moved\.(?P<zone>\w+)/(.*) replacement=https://b.${zone}/$2 "
    "permanent=true",
    "found": "redirectregex.regex=/(api|x)$ replacement=/${1}/",
    "scheme": "redirectscheme.scheme=https",
    "replace": "replacepath.path=/only",
    "regex": "replacepathregex.regex=^/api/(a|b)$ replacement=/$1/x",
    "retry": "retry.attempts=2",
    "strip": "stripprefix.prefixes=/x,/api",
}
# by host: the rule of its router, and further labels
ROUTERS = {
    "prefix": ("HOST && PathPrefix(`/api`)", {}),
    "exact": ("HOST && (Path(`/api`) || Path(`/`) || Path(`/x/`))", {}),
    "either": ("(host(`other.test`) || HOST) && PathPrefix(`/x`) || HOST && Path(`/apis`)", {}),
    "old": ("HostHeader(`old.test`,`older.test`) && PathPrefix(`/x`,`/api/a`)", {"routers.NAME.rulesyntax": "v2"}),
    "inner": ("HOST", {"routers.NAME2.rule": "HOST && PathPrefix(`/api`)", "routers.NAME2.middlewares": "basic"}),
    "outer": ("HOST", {"routers.NAME2.rule": "HOST && PathPrefix(`/api/`)", "routers.NAME.middlewares": "basic"}),
    "first": (
        "HOST",
        {
            "routers.NAME2.rule": "HOST && Path(`/api`)",
            "routers.NAME.middlewares": "deny",
            "routers.NAME.priority": "99",
        },
    ),
    "sticky": (
        "HOST",
        {f"LB.sticky.cookie.{key}": value for key, value in {"name": "s", "secure": "true", "samesite": "lax"}.items()},
    ),
    "tls": ("HOST", {"LB.server.scheme": "https", "LB.server.port": "TLS_PORT"}),
    **{name: ("HOST", {"routers.NAME.middlewares": name}) for name in MIDDLEWARES},
}
REQUESTS = [
    *((path, {}, "GET", None) for path in ("", "api", "api/", "apis", "api/a?q=1&r=%2F", "api/c%20d", "x", "x/")),
    ("api/b", login("ann:myPassword") | {"Remote-User": "root", "X-A": "0", "Cookie": "ann"}, "GET", None),
    ("api", login("ann:wrong") | {"Cookie": "bob"}, "GET", None),
    ("", {"Accept-Encoding": "gzip", "X-Forwarded-For": "192.0.2.1", "Origin": "https://o.test"}, "GET", None),
    ("", {"Origin": "https://o.test", "Access-Control-Request-Method": "PUT"}, "OPTIONS", None),
    ("", {"Origin": "https://evil.test", "Access-Control-Request-Method": "PUT"}, "OPTIONS", None),
    *(("x", {}, "POST", body) for body in (bytes(10), bytes(11), [bytes(10)], [bytes(11)])),
]
# how a message is framed, and what only one of them says about itself
IGNORED = ("content-length", "transfer-encoding", "connection", "date", "x-forwarded-server", "x-forwarded-port")


def services(port: int, tls_port: int, auth_host: str) -> dict[str, dict[str, str]]:
    found = {"shared": {"services.shared.loadbalancer.server.port": "1"}}
    for name, text in MIDDLEWARES.items():
        first, *others = text.replace("AUTH", f"{auth_host}:{port}").split()
        words = (first, *(f"{first.partition('.')[0]}.{each}" for each in others))
        found["shared"] |= dict(f"middlewares.{name}.{each}".split("=", 1) for each in words)
    for name, (rule, more) in ROUTERS.items():
        text = json.dumps({"routers.NAME.rule": rule, "LB.server.port": str(port)} | more)
        names = {"LB": "services.NAME.loadbalancer", "HOST": "Host(`NAME.test`)", "NAME": name, "TLS_PORT": tls_port}
        for word, value in names.items():
            text = text.replace(word, str(value))
        found[name] = json.loads(text)
    return {
        name: {"traefik.enable": "true", "shoal.https.traefik": "true"}
        | {f"traefik.http.{key}": value for key, value in labels.items()}
        for name, labels in found.items()
    }


class Containers(BaseHTTPRequestHandler):
    """As much of Docker's API as Traefik needs to read labels: each service is a container on loopback."""

    def do_GET(self) -> None:
        labels, name = self.server.labels, self.path.split("/")[-2]
        body = [{"Id": each} for each in labels] if name == "containers" else {}
        if name in labels:
            body = {
                "Id": name,
                "Name": name,
                "State": {"Running": True, "Status": "running"},
                "Config": {"Labels": labels[name]},
                "NetworkSettings": {"Networks": {"n": {"IPAddress": "127.0.0.1"}}},
            }
        self.wfile.write(b"HTTP/1.0 200 OK\r\nApi-Version: 1.47\r\n\r\n" + json.dumps(body).encode())

    do_HEAD = do_GET  # noqa: N815


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, int]]:
    directory: Path = tmp_path_factory.mktemp("gateway")
    with (
        running_haproxy(directory) as gateway,
        running_application() as port,
        running_application(directory / layout.DEFAULT_CERTIFICATE) as tls_port,
        ThreadingHTTPServer(("127.0.0.1", 0), Containers) as docker,
    ):
        gateway.apply(routes_for(services(port, tls_port, "prefix")))
        docker.labels, theirs = services(port, tls_port, "127.0.0.1"), free_port()
        threading.Thread(target=docker.serve_forever, daemon=True).start()
        flags = (
            *("--global.checknewversion=false", "--global.sendanonymoususage=false", "--providers.docker.watch=false"),
            f"--providers.docker.endpoint=tcp://127.0.0.1:{docker.server_address[1]}",
            f"--entrypoints.websecure.address=127.0.0.1:{theirs}",
            *("--entrypoints.websecure.http.tls=true", "--serverstransport.insecureskipverify=true"),
        )
        with running(TRAEFIK, *flags, port=theirs, cwd=directory):

            def is_ready() -> bool:
                with contextlib.suppress(OSError):
                    return send(theirs, "retry.test").status == 200
                return False

            wait_for(is_ready, "Traefik has read the labels")
            yield gateway.port, theirs
        docker.shutdown()


def observed(response: Response) -> dict:
    """Leaves out the wording of a proxy's own answers."""
    headers = {name.lower(): ",".join(response.headers.get_all(name)) for name in response.headers}
    found = {"status": response.status, "retry-after": bool(headers.pop("retry-after", ""))}
    headers["set-cookie"] = re.sub("^s=[^;]+", "s=TASK", headers.get("set-cookie", ""))
    if "content-encoding" not in headers and headers.get("vary") == "Accept-Encoding":
        del headers["vary"]
    if headers.get("content-type") != "application/json":
        own = ("content-type", "x-content-type-options", "x-retry-in", "cache-control")
        headers = {name: value for name, value in headers.items() if name not in own}
    elif response.status == 200:
        seen = response.seen
        found |= {f"task's {name}": value for name, value in seen.pop("headers").items() if name not in IGNORED}
        found |= seen | {"task": ""}
    else:
        found["body"] = response.body
    return found | {name: value for name, value in headers.items() if name not in IGNORED}


@pytest.mark.parametrize("name", ROUTERS)
def test_client_and_task_see_the_same(ports: tuple[int, int], name: str) -> None:
    differences = []
    for path, *rest in REQUESTS:
        ours, theirs = (observed(send(port, f"{name}.test/{path}", *rest)).items() for port in ports)
        differences += [(path, rest, ours - theirs, theirs - ours)] * (ours != theirs)
    assert not differences, "\n".join(map(str, differences))


def test_every_kind_of_middleware_is_compared() -> None:
    assert {re.split("[.=]", text)[0] for text in MIDDLEWARES.values()} >= {*_READERS, *_WITHOUT_EFFECT}
