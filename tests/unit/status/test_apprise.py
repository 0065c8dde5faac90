"""Alerts through the real Apprise, to servers on loopback."""

import asyncio
import email
import email.policy
import json
import socket
import ssl
import subprocess
import sys

import pytest
from aiohttp import web
from aiosmtpd.smtp import SMTP

from shoal.core.status.notifications.formats import render
from shoal.core.status.notifications.ledger import Notification
from shoal.core.status.notifications.settings import LOCAL_SCHEMES, parse_addresses
from shoal.errors import InvalidArgument, Unavailable
from shoal.manager.status.refusals import MessageRefused, PartlyDelivered
from shoal.manager.status.webhook import post
from tests.doubles.registry import Servers

TEXT = "<img src=x> *a* [b](http://c) <@1> @everyone :smile: \N{SNOWMAN}\r\nBcc: eve@example.com"
REQUEST = render("apprise", Notification(id="1", state="raised", kind="crashes", subject=TEXT, text=TEXT), "swarm")


class Mailbox:
    def __init__(self):
        self.envelopes = []

    async def handle_RCPT(self, _server, _session, envelope, address, _options):  # noqa: N802
        if address.startswith("bob@"):
            return "550 no such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server, _session, envelope):  # noqa: N802
        self.envelopes.append(envelope)
        return "250 OK"


def test_an_email_has_the_text_as_text():
    mailbox = Mailbox()

    async def run():
        async with await asyncio.get_running_loop().create_server(
            lambda: SMTP(mailbox, hostname="mail"), "127.0.0.1"
        ) as server:
            port = server.sockets[0].getsockname()[1]
            await post(f"mailto://127.0.0.1:{port}?from=shoal@example.com&to=ann@example.com&format=html", REQUEST)

    asyncio.run(run())
    (envelope,) = mailbox.envelopes
    message = email.message_from_bytes(envelope.content, policy=email.policy.default)
    assert (envelope.rcpt_tos, message["Subject"], message["Bcc"]) == (
        ["ann@example.com"],
        "<img src=x> *a* [b](http://c) <\u200b@1> @\u200beveryone :smile",
        None,
    )
    html = message.get_body(("html",)).get_content()
    assert "&lt;img" in html
    assert "<img" not in html
    assert "\N{SNOWMAN}" in html
    assert ":smile:" in html


def test_markdown_has_the_text_as_text():
    bodies = []

    async def answer(request):
        bodies.append(await request.text())
        return web.json_response({})

    async def run():
        async with Servers() as servers:
            await post(f"gotify://{await servers.serve(answer)}/token?format=markdown", REQUEST)

    asyncio.run(run())
    text = json.loads(bodies[0])["message"]
    assert r"\*a\* \[b\]" in text
    assert "@everyone" not in text
    assert "<@" not in text


def test_errors_name_the_service_but_not_its_url(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(Unavailable, match=r"^Apprise can't use the URL of telegram: correct it in the secret$"):
            asyncio.run(post("telegram://password", REQUEST))
        with pytest.raises(Unavailable, match=r"^the receiver json cannot be reached, or refuses the message$"):
            asyncio.run(post(f"json://127.0.0.1:{closed.getsockname()[1]}/password", REQUEST))
        monkeypatch.setattr("shoal.manager.status.webhook.APPRISE_SECONDS", 0.1)
        with pytest.raises(Unavailable, match=r"^the receiver json did not answer"):
            asyncio.run(post(f"json://127.0.0.1:{silent.getsockname()[1]}/password", REQUEST))


def test_a_secret_has_one_url_on_each_line():
    assert parse_addresses("apprise", "s", b"# ours\r\ntgram://a/b\r\n\r\nmailto://c?name=A B\n") == [
        "tgram://a/b",
        "mailto://c?name=A B",
    ]


@pytest.mark.parametrize("data", [b"", b"password", b"json://password,syslog://", b"json://a\nSYSLOG://password"])
def test_other_secrets_are_refused(data):
    with pytest.raises(InvalidArgument, match="secret s") as refusal:
        parse_addresses("apprise", "s", data)
    assert "password" not in refusal.value.message


LIST_LOCAL_SERVICES = r"""
import inspect, pathlib, re, apprise
from apprise.plugins import N_MGR

def sources(service):
    for base in service.__mro__:
        if base.__module__.startswith("apprise.plugins.") and base.__module__ != "apprise.plugins.base":
            file = pathlib.Path(inspect.getfile(base))
            yield from (file.parent.glob("*.py") if file.parent.name != "plugins" else [file])

for scheme in N_MGR.schemas():
    text = "".join(file.read_text() for file in sources(N_MGR[scheme]))
    if not re.search(r"import.*(requests|smtplib|socket|paho|gntp|smpp|xmpp|pika)|self\.request\(", text, re.I):
        print(scheme)
"""


def test_a_new_version_of_apprise_brings_no_service_without_a_network():
    listed = subprocess.run([sys.executable, "-c", LIST_LOCAL_SERVICES], check=True, capture_output=True, text=True)
    assert {"syslog"} <= set(listed.stdout.split()) <= LOCAL_SCHEMES


@pytest.mark.parametrize(
    ("recipients", "error", "count"),
    [
        ("to=bob@example.com,ann@example.com", PartlyDelivered, 1),
        ("to=ann@example.com&cc=bob@example.com", PartlyDelivered, 1),
        ("to=bob@example.com", MessageRefused, 0),
    ],
)
def test_a_closed_mailbox_is_told_from_a_mail_that_nobody_has(recipients, error, count):
    mailbox = Mailbox()

    async def run():
        loop = asyncio.get_running_loop()
        async with await loop.create_server(lambda: SMTP(mailbox, hostname="mail"), "127.0.0.1") as server:
            await post(
                f"mailto://127.0.0.1:{server.sockets[0].getsockname()[1]}?from=s@example.com&{recipients}", REQUEST
            )

    with pytest.raises(error):
        asyncio.run(run())
    assert len(mailbox.envelopes) == count


def test_a_long_message_is_cut_and_reaches_the_user_that_takes_it():
    lengths = []

    async def answer(request):
        lengths.append(len((await request.post())["longMessage"]))
        return web.json_response({}, status=404 if request.path.endswith("bob") else 200)

    async def run():
        long = render(
            "apprise", Notification(id="1", state="raised", kind="a", subject="", text=""), "", ["x" * 300] * 40
        )
        async with Servers() as servers:
            await post(f"ncloud://{await servers.serve(answer)}/ann/bob", long)

    with pytest.raises(PartlyDelivered):
        asyncio.run(run())
    assert len(lengths) == 2
    assert max(lengths) <= 4000


def test_slack_s_format_fits_into_discord():
    notification = Notification(id="1", state="raised", kind="a", subject="", text="<" * 300)
    text = json.loads(render("slack", notification, "", ["\N{FISH}" * 300] * 5).body)["text"]
    assert 3990 < len(text.encode("utf-16-le")) <= 4000


@pytest.mark.parametrize("variable", ["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"])
def test_a_private_authority_is_trusted_once_the_host_does(tmp_path, monkeypatch, variable):
    make = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=alerts -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*make.split(), "-keyout", "key", "-out", "root"], cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "root", tmp_path / "key")
    arrived = []

    async def answer(request):
        arrived.append(await request.json())
        return web.json_response({})

    async def run():
        server = web.Server(answer)
        async with await asyncio.get_running_loop().create_server(server, "127.0.0.1", ssl=context) as listener:
            url = f"jsons://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
            with pytest.raises(MessageRefused):
                await post(url, REQUEST)
            monkeypatch.setenv(variable, str(tmp_path / "root"))
            await post(url, REQUEST)

    asyncio.run(run())
    assert len(arrived) == 1
