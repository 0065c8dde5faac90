"""When the leader orders and renews the certificate of a host name.

Let's Encrypt allows five failed validations of a name in an hour, and five certificates for it in a week. Each attempt
is stored before it begins, so the retry delay and these limits survive a crash of the leader.
"""

from __future__ import annotations

from enum import Enum

from shoal.core.routes.labels import ACME, INTERNAL
from shoal.errors import Conflict
from shoal.lib.units import DAY_NS, HOUR_NS, MINUTE_NS
from shoal.model.actions import Action
from shoal.model.base import Struct, replace
from shoal.model.objects import RootCA
from shoal.model.records import RecordKind, RecordView
from shoal.model.routes import WebCertificate

WEEK_NS = 7 * DAY_NS
# after the first, second, … failure in a row; the last one stays
BACK_OFF_NS = (MINUTE_NS, 4 * MINUTE_NS, 15 * MINUTE_NS, *(HOUR_NS,) * 24, 6 * HOUR_NS)
# one less than the limits, so that another client of the same name can still order
MAX_FAILURES_PER_HOUR = 4
MAX_ISSUED_PER_WEEK = 4
ADVICE_PERIOD_NS = 6 * HOUR_NS
INTERRUPTED = "the leader changed during the order"


class CertificateRecord(Struct):
    """What the swarm has for one host name from one source. Times are by the wall clock.

    `directory`: of the ACME server that the rest is about. `failed_at_ns`, `issued_at_ns`: the latest attempts of each
    kind. `failures`: in a row. `ask_at_ns`: when to ask the server again when it wants a renewal; 0: never.
    `blocked_until_ns`: the server has asked for no order before then.
    """

    certificate: WebCertificate | None = None
    directory: str = ""
    renew_at_ns: int = 0
    ask_at_ns: int = 0
    is_ordering: bool = False
    failures: int = 0
    error: str = ""
    retry_at_ns: int = 0
    blocked_until_ns: int = 0
    failed_at_ns: tuple[int, ...] = ()
    issued_at_ns: tuple[int, ...] = ()


class AcmeAccount(Struct):
    """The swarm's account at one ACME server: its private key (PEM), and the thumbprint that answers challenges."""

    key: str
    thumbprint: str


# by `key_of`; by the directory's URL; under `INTERNAL`
CERTIFICATES = RecordKind("certificate", CertificateRecord)
ACCOUNTS = RecordKind("acme-account", AcmeAccount)
AUTHORITY = RecordKind("route-authority", RootCA)


class CertificateStep(Enum):
    ORDER = "order"
    ASK = "ask when to renew"
    FORGET = "forget"


def key_of(source: str, host: str) -> str:
    return f"{source} {host}"


def stored_certificate(view: RecordView, source: str, host: str) -> WebCertificate | None:
    """Return the certificate to serve. Until there is one from `source`, a name keeps what it had from the other."""
    for each in (source, ACME, INTERNAL):
        record = CERTIFICATES.get(view, key_of(each, host))
        if record is not None and record.certificate is not None:
            return record.certificate
    return None


def for_directory(record: CertificateRecord | None, directory: str) -> CertificateRecord:
    """Return a record about this server. A certificate from another one serves until it is replaced, which is now."""
    if record is not None and record.directory == directory:
        return record
    return CertificateRecord(certificate=record.certificate if record is not None else None, directory=directory)


def next_step(record: CertificateRecord, *, is_wanted: bool) -> tuple[CertificateStep, int]:
    """Return what to do next, and when. The caller has no order for this record under way."""
    if not is_wanted:
        # a stack that is deployed again finds its certificate, and its failures
        ends_ns = record.certificate.not_after_ns if record.certificate is not None else 0
        return CertificateStep.FORGET, max((ends_ns, *(each + HOUR_NS for each in record.failed_at_ns)))
    # an order that a change of leader has interrupted is retried at once
    retry_at_ns = 0 if record.is_ordering and record.failures < MAX_FAILURES_PER_HOUR else record.retry_at_ns
    order_at_ns = max(record.renew_at_ns, retry_at_ns, allowed_from_ns(record))
    return (
        (CertificateStep.ASK, record.ask_at_ns)
        if 0 < record.ask_at_ns < record.renew_at_ns
        else (CertificateStep.ORDER, order_at_ns)
    )


def allowed_from_ns(record: CertificateRecord) -> int:
    """Return from when another order stays within the limits. Shoal's own never let a certificate expire."""
    from_ns = record.failed_at_ns[0] + HOUR_NS if len(record.failed_at_ns) >= MAX_FAILURES_PER_HOUR else 0
    from_ns = max(from_ns, record.blocked_until_ns)
    if record.certificate is None or len(record.issued_at_ns) < MAX_ISSUED_PER_WEEK:
        return from_ns
    return max(from_ns, min(record.issued_at_ns[0] + WEEK_NS, _usual_renewal_ns(record.certificate)))


def with_order_started(record: CertificateRecord, now_ns: int) -> CertificateRecord:
    """Return the record to store before an order."""
    return replace(
        record,
        is_ordering=True,
        blocked_until_ns=0,
        failures=record.failures + 1,
        error=INTERRUPTED if record.is_ordering else record.error,
        retry_at_ns=now_ns + BACK_OFF_NS[min(record.failures, len(BACK_OFF_NS) - 1)],
        failed_at_ns=(*record.failed_at_ns, now_ns)[-MAX_FAILURES_PER_HOUR:],
    )


def failed(
    record: CertificateRecord,
    error: str,
    now_ns: int,
    *,
    is_rate_limited: bool = False,
    retry_after_ns: int | None = None,
) -> CertificateRecord:
    """Return the record after an order that was started and has failed."""
    if retry_after_ns is not None:
        return replace(record, is_ordering=False, error=error, blocked_until_ns=now_ns + retry_after_ns)
    retry_at_ns = max(record.retry_at_ns, now_ns + 3 * HOUR_NS if is_rate_limited else 0)
    return replace(record, is_ordering=False, error=error, retry_at_ns=retry_at_ns)


def issued(record: CertificateRecord, certificate: WebCertificate, now_ns: int) -> CertificateRecord:
    """Return the record with a new certificate. The server is asked at once when it wants it renewed."""
    is_ordered = record.is_ordering
    # a clock that is far ahead of the server's must not order without end
    renew_at_ns = max(
        _usual_renewal_ns(certificate), now_ns + (certificate.not_after_ns - certificate.not_before_ns) // 3
    )
    return CertificateRecord(
        certificate=certificate,
        directory=record.directory,
        renew_at_ns=renew_at_ns,
        ask_at_ns=now_ns if is_ordered else 0,
        failed_at_ns=record.failed_at_ns[:-1],
        issued_at_ns=(*record.issued_at_ns, now_ns)[-MAX_ISSUED_PER_WEEK:] if is_ordered else (),
    )


def advised(
    record: CertificateRecord, suggested_ns: int | None, now_ns: int, retry_after_ns: int | None = None
) -> CertificateRecord:
    """Return the record after the server was asked. Its suggestion can only bring a renewal forward."""
    renew_at_ns = record.renew_at_ns if suggested_ns is None else min(record.renew_at_ns, suggested_ns)
    period_ns = min(max(retry_after_ns or ADVICE_PERIOD_NS, MINUTE_NS), 24 * HOUR_NS)
    return replace(record, renew_at_ns=renew_at_ns, ask_at_ns=now_ns + period_ns)


def requested(record: CertificateRecord, host: str, now_ns: int) -> CertificateRecord:
    """Return the record of a certificate that a person wants renewed now. Raises Conflict."""
    if (from_ns := allowed_from_ns(record)) > now_ns:
        raise Conflict(
            f"{host} was ordered too often, and the authority could block it: "
            f"try again in {-((now_ns - from_ns) // MINUTE_NS)} minutes"
        )
    return replace(record, renew_at_ns=0, retry_at_ns=0)


def plan_new_keys(view: RecordView, authority: RootCA) -> list[Action]:
    """Replace every key that the swarm has made for routes. A certificate serves until its successor is there."""
    renewals = (
        CERTIFICATES.put(view, key, replace(record, renew_at_ns=0, retry_at_ns=0))
        for key, record in CERTIFICATES.all(view).items()
    )
    accounts = (ACCOUNTS.remove(view, directory) for directory in ACCOUNTS.all(view))
    return [AUTHORITY.put(view, INTERNAL, authority), *accounts, *renewals]


def _usual_renewal_ns(certificate: WebCertificate) -> int:
    return certificate.not_after_ns - (certificate.not_after_ns - certificate.not_before_ns) // 3
