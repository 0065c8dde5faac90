"""The swarm's settings for routes, which are labels of the swarm."""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.core.routes.addresses import is_private, parse_subnets
from shoal.core.routes.labels import ACME, AUTOMATIC, INTERNAL
from shoal.errors import InvalidArgument
from shoal.model.base import Struct
from shoal.model.objects import Cluster

ACME_EMAIL = "shoal.acme.email"
ACME_DIRECTORY = "shoal.acme.directory"
ACME_ROOTS = "shoal.acme.ca"
TRUSTED_PROXIES = "shoal.trusted-proxies"
TRAEFIK_LABELS = "shoal.traefik-labels"
SWARM_LABELS = (ACME_EMAIL, ACME_DIRECTORY, ACME_ROOTS, TRUSTED_PROXIES, TRAEFIK_LABELS)
LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
# what each must look like, and what to say if it doesn't
_FORMS = {
    ACME_EMAIL: (r"[\w.+=-]+@[A-Za-z0-9.-]+", "is not an email address (--acme-email)"),
    ACME_DIRECTORY: (r"https://[\w.:\[\]-]+(/[!-~]*)?", "is not a URL that begins with https:// (--acme-directory)"),
    ACME_ROOTS: (
        r"(\s*-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----)+\s*",
        "must have certificates in PEM format, and nothing else (--acme-ca)",
    ),
    TRAEFIK_LABELS: ("true|false", "is invalid: use true or false"),
}


class RouteSettings(Struct):
    """`acme_roots`: trusted for the connection to the directory, beside those of the leader's host."""

    acme_email: str = ""
    acme_directory: str = LETS_ENCRYPT
    acme_roots: str = ""
    trusted_proxies: tuple[str, ...] = ()
    reads_traefik_labels: bool = False

    def source_of(self, host: str, certificate: str) -> str:
        """Return where a host's certificate comes from, given the value of the label."""
        if certificate != AUTOMATIC:
            return certificate
        return INTERNAL if is_private(host) and self.acme_directory == LETS_ENCRYPT else ACME


_DEFAULTS = RouteSettings()


def parse_settings(labels: Mapping[str, str]) -> RouteSettings:
    """Raises InvalidArgument, which names the label."""
    for label, (form, complaint) in _FORMS.items():
        if labels.get(label) and not re.fullmatch(form, labels[label], re.ASCII):
            # the file may have a key
            value = "it" if label == ACME_ROOTS else repr(labels[label])
            raise InvalidArgument(f"swarm label {label}: {value} {complaint}")
    try:
        proxies = parse_subnets(labels[TRUSTED_PROXIES]) if labels.get(TRUSTED_PROXIES) else ()
    except InvalidArgument as error:
        raise InvalidArgument(f"swarm label {TRUSTED_PROXIES}: {error.message} (--trusted-proxies)") from None
    return RouteSettings(
        acme_email=labels.get(ACME_EMAIL, ""),
        acme_directory=labels.get(ACME_DIRECTORY) or LETS_ENCRYPT,
        acme_roots=labels.get(ACME_ROOTS, ""),
        trusted_proxies=proxies,
        reads_traefik_labels=labels.get(TRAEFIK_LABELS) == "true",
    )


def settings_of(cluster: Cluster | None) -> RouteSettings:
    if cluster is None or cluster.spec.labels.keys().isdisjoint(SWARM_LABELS):
        return _DEFAULTS
    try:
        return parse_settings(cluster.spec.labels)
    except InvalidArgument:
        # written through a release that didn't know the labels
        return RouteSettings()
