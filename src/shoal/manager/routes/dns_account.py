"""The swarm's account at a DNS provider: the setting `--acme-dns` with its secret."""

from __future__ import annotations

import importlib.util
import re

from shoal.core.settings.setting import Labels
from shoal.core.settings.swarm import ACME_DNS
from shoal.errors import InvalidArgument
from shoal.lib.user_text import decode_text, lenient_text
from shoal.model.acme import DnsAccount
from shoal.recipes.postgres.variables import read_variables
from shoal.store.view import View

_ORIGIN = "the secret of --acme-dns"
# Without its keys, Route 53's library would use whichever credentials it finds on the leader's host.
_REQUIRED = {
    "cloudflare": {"auth_token"},
    "hetzner": {"auth_token"},
    "route53": {"auth_access_key", "auth_access_secret"},
}


def dns_account(view: View, setting: str) -> DnsAccount:
    """Return the account for a value of the setting. Raises InvalidArgument."""
    provider, _, name = setting.partition(":")
    if not setting:
        raise InvalidArgument("the swarm has no DNS provider: shoal swarm update --acme-dns PROVIDER:SECRET")
    if (secret := view.secret_named(name)) is None:
        # the name isn't repeated: it may be the token itself
        raise ACME_DNS.refusal("there is no such secret: create it with lines such as auth_token=VALUE")
    return _parse(provider, secret.spec.data)


def check_dns_setting(view: View, labels: Labels, before: Labels) -> None:
    """Check the swarm's new labels. Raises InvalidArgument."""
    if ACME_DNS.of(labels) not in ("", ACME_DNS.of(before)):
        if (secret := view.secret_named(ACME_DNS.of(labels).partition(":")[2])) is not None:
            decode_text(secret.spec.data, _ORIGIN)
        provider = dns_account(view, ACME_DNS.of(labels)).provider
        if importlib.util.find_spec(f"lexicon._private.providers.{provider}") is None:
            raise ACME_DNS.refusal(f"{provider} is not a provider of dns-lexicon, such as {', '.join(_REQUIRED)}")


def check_dns_secret(view: View, secret: object, data: bytes | None) -> None:
    """Check the new data of a secret; None: it is removed. Raises InvalidArgument."""
    cluster = view.cluster()
    provider, _, name = ACME_DNS.of(cluster.spec.labels if cluster is not None else {}).partition(":")
    if name and view.secret_named(name) is secret:
        if data is None:
            raise InvalidArgument(f"secret '{name}' is in use by the swarm's --acme-dns: name another one first")
        decode_text(data, _ORIGIN)
        _parse(provider, data)


def _parse(provider: str, data: bytes) -> DnsAccount:
    options = {}
    # a secret that is in use may have a comment in any encoding
    for line in read_variables(lenient_text(data)):
        place = f"line {line.line_number} of its secret"
        if not re.fullmatch(r"[\w-]+", line.name) or not line.value:
            raise ACME_DNS.refusal(f"{place} is not OPTION=VALUE, such as auth_token=VALUE")
        if line.ambiguity and line.literal.lstrip().startswith(("'", '"')):
            raise ACME_DNS.refusal(f"{place} is ambiguous, since {line.ambiguity}: put the value in single quotes")
        options[line.name.lower().replace("-", "_")] = line.value
    if missing := sorted(_REQUIRED.get(provider, set()) - options.keys()):
        raise ACME_DNS.refusal(f"for {provider}, its secret needs the line {missing[0]}=VALUE")
    return DnsAccount(provider=provider, resolver=options.pop("resolver", ""), options=options)
