"""The certificate of each host name, wherever it comes from, with what went wrong."""

from __future__ import annotations

from shoal.core.routes.certificates import CERTIFICATES, CertificateRecord, key_of, next_step, stored_certificate
from shoal.core.routes.findings import CertificateStatus
from shoal.core.routes.labels import SECRET
from shoal.core.routes.settings import RouteSettings, settings_of
from shoal.core.routes.view import certificate_source, is_ordered_by_dns
from shoal.errors import InvalidArgument
from shoal.manager.routes.checks import certificate_for
from shoal.store.view import View


def certificate_status(view: View, host: str, settings: RouteSettings) -> CertificateStatus:
    source, secret = certificate_source(view, host, settings)
    if not source.startswith(SECRET):
        record = CERTIFICATES.get(view, key_of(source, host)) or CertificateRecord()
        return CertificateStatus(
            host=host,
            source=source,
            certificate=record.certificate or stored_certificate(view, source, host),
            error=record.error,
            failures=record.failures - record.is_ordering,
            retry_at_ns=next_step(record, is_wanted=True)[1] if record.error else 0,
            is_postponed=bool(record.blocked_until_ns),
            is_by_dns=is_ordered_by_dns(view, host),
        )
    if secret is None:
        return CertificateStatus(host=host, source=source, error="its secret doesn't exist")
    try:
        return CertificateStatus(host=host, source=source, certificate=certificate_for(host, secret.spec.data))
    except InvalidArgument as error:
        return CertificateStatus(host=host, source=source, error=error.message)


def certificate_statuses(view: View) -> list[CertificateStatus]:
    """Return those of all routed names, sorted."""
    settings = settings_of(view.cluster())
    return [certificate_status(view, host, settings) for host in sorted(view.routed_hosts())]
