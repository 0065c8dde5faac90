"""The swarm's settings for routes, which are labels of the swarm."""

from __future__ import annotations

from shoal.core.routes.addresses import is_private
from shoal.core.routes.labels import ACME, ACME_BY_DNS, AUTOMATIC, INTERNAL
from shoal.core.settings.swarm import (
    ACME_DIRECTORY,
    ACME_DNS,
    ACME_EMAIL,
    ACME_ROOTS,
    LETS_ENCRYPT,
    TRAEFIK_LABELS,
    TRUSTED_PROXIES,
)
from shoal.model.base import Struct
from shoal.model.objects import Cluster


class RouteSettings(Struct):
    """`acme_roots`: trusted for the connection to the directory, beside those of the leader's host."""

    acme_email: str = ""
    acme_directory: str = LETS_ENCRYPT
    acme_roots: str = ""
    acme_dns: str = ""
    trusted_proxies: tuple[str, ...] = ()
    reads_traefik_labels: bool = False

    def source_of(self, host: str, certificate: str) -> str:
        """Return where a host's certificate comes from, given the value of the label."""
        if certificate != AUTOMATIC:
            return ACME if certificate == ACME_BY_DNS else certificate
        return INTERNAL if is_private(host) and self.acme_directory == LETS_ENCRYPT else ACME


def settings_of(cluster: Cluster | None) -> RouteSettings:
    labels = cluster.spec.labels if cluster is not None else {}
    return RouteSettings(
        acme_email=ACME_EMAIL.of(labels),
        acme_directory=ACME_DIRECTORY.of(labels),
        acme_roots=ACME_ROOTS.of(labels),
        acme_dns=ACME_DNS.of(labels),
        trusted_proxies=TRUSTED_PROXIES.of(labels),
        reads_traefik_labels=TRAEFIK_LABELS.of(labels),
    )
