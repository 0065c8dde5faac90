"""The secrets that Shoal itself reads mean the same in every encoding, and those in use survive a stray byte."""

import pytest

from shoal.core.dispatch.routes import routes_of
from shoal.core.routes.logins import logins_of
from shoal.core.status.notifications.settings import parse_addresses
from shoal.errors import InvalidArgument
from shoal.manager.control.notify_checks import check_notify_labels
from shoal.manager.routes.checks import check_route_secret
from shoal.manager.routes.dns_account import check_dns_setting, dns_account
from shoal.model.actions import Create, Replace
from shoal.model.base import replace
from shoal.model.objects import Secret
from shoal.model.specs import SecretSpec
from tests.doubles.releasing import ReleasingSwarm
from tests.unit.routes.test_admission import routed

ENCODINGS = ["utf-8", "utf-8-sig", "utf-16"]


def with_secret(text, encoding):
    swarm, data = ReleasingSwarm(), f"# Grüße\r\n{text}\r\n".encode(encoding)
    swarm.apply(Create(object=Secret(id="s", spec=SecretSpec(name="s", data=data))))
    return swarm, data


def checks(check, encoding):
    if encoding in ENCODINGS:
        check()
        return
    with pytest.raises(InvalidArgument, match="line 1 is not text in UTF-8"):
        check()


@pytest.mark.parametrize("encoding", [*ENCODINGS, "latin-1"])
@pytest.mark.parametrize("line", ["auth_token=abc", 'auth_token="abc"', "export AUTH-TOKEN = abc # note"])
def test_a_dns_account(encoding, line):
    swarm, _ = with_secret(line, encoding)
    assert dns_account(swarm.view, "hetzner:s").options == {"auth_token": "abc"}
    checks(lambda: check_dns_setting(swarm.view, {"shoal.acme.dns": "hetzner:s"}, {}), encoding)


@pytest.mark.parametrize("encoding", [*ENCODINGS, "latin-1"])
def test_logins(encoding):
    swarm, data = with_secret("ann:horse", "utf-8")
    swarm.launch(routed("web", "a.test", auth="secret:s"))
    data = data.decode().encode(encoding)
    swarm.apply(Replace(object=replace(swarm.view.secret_named("s"), spec=SecretSpec(name="s", data=data))))
    service = swarm.view.service_named("web")
    assert routes_of(swarm.view, service)[0].logins == logins_of(b"ann:horse", service.id)
    checks(lambda: check_route_secret(swarm.view, swarm.view.secret_named("s"), data), encoding)


@pytest.mark.parametrize("encoding", [*ENCODINGS, "latin-1"])
def test_urls_of_apprise(encoding):
    swarm, data = with_secret("tgram://a/b", encoding)
    assert parse_addresses("apprise", "s", data) == ["tgram://a/b"]
    checks(lambda: check_notify_labels(swarm.view, {"shoal.notify": "apprise:s"}), encoding)


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_webhook(encoding):
    assert parse_addresses("ntfy", "s", "http://127.0.0.1/a\r\n".encode(encoding)) == ["http://127.0.0.1/a"]
