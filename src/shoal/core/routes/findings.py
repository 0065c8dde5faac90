"""What is wrong with routes, their certificates and the nodes' gateways."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.routes.labels import ACME
from shoal.core.settings.service import HTTPS_PORT
from shoal.lib.units import DAY_NS, HOUR_NS
from shoal.model.base import Struct
from shoal.model.routes import RouteTraffic, WebCertificate
from shoal.model.status.checks import Check
from shoal.model.status.diagnosis import GOOD, NOTE, PROBLEM, CheckResult
from shoal.model.status.remedies import RemedyStep

# how early the owner of a certificate from a secret is told to replace it
NOTICE_NS = 14 * DAY_NS
GATEWAY_RETRIES = "the node tries again every few seconds"


class CertificateStatus(Struct):
    """The certificate of a host name. `source`: as in the label. `error`: of the last order, or of the secret."""

    host: str
    source: str
    certificate: WebCertificate | None = None
    error: str = ""
    failures: int = 0
    retry_at_ns: int = 0
    is_postponed: bool = False
    is_by_dns: bool = False


def certificate_finding(status: CertificateStatus, now_ns: int) -> CheckResult:
    check, certificate = f"certificate of {status.host}", status.certificate
    left_ns = certificate.not_after_ns - now_ns if certificate is not None else 0
    state = "there is none yet"
    if certificate is not None:
        state = f"it is valid for {left_ns // DAY_NS} more days" if left_ns > 0 else "it has expired"
    kind, _, name = status.source.partition(":")
    replacement = RemedyStep(f"give {kind} {name} a valid chain with its key:", f"shoal {kind} update {name} FILE")
    if status.error and status.source == ACME:
        minutes = max(0, (status.retry_at_ns - now_ns) * 60 // HOUR_NS)
        next_order = f"the next order is in {minutes} minutes"
        advice = RemedyStep("let the name point to a node, with port 80 open to the internet")
        retry = RemedyStep(f"{next_order}, or now with:", f"shoal route renew {status.host}")
        if status.is_postponed:
            advice, retry = RemedyStep("the authority has asked to wait"), RemedyStep(next_order)
        elif status.is_by_dns:
            advice = RemedyStep("check the provider and the secret in", "shoal swarm update --acme-dns PROVIDER:SECRET")
        return CheckResult.problem(check, f"{state}; {status.error}", advice, retry)
    if status.error:
        return CheckResult.problem(check, status.error, replacement)
    if certificate is not None and ":" in status.source:
        lifetime_ns = certificate.not_after_ns - certificate.not_before_ns
        if left_ns < min(NOTICE_NS, lifetime_ns // 4):
            return CheckResult.problem(check, state, replacement)
    return CheckResult(check=check, level=GOOD if left_ns > 0 else NOTE, text=state)


def good_certificates(statuses: Iterable[CertificateStatus], now_ns: int) -> Iterator[CheckResult]:
    """Yield one line of `shoal doctor` for all certificates without a finding."""
    levels = [certificate_finding(each, now_ns).level for each in statuses]
    if GOOD in levels:
        yield CheckResult(check="certificates", level=GOOD, text=f"{levels.count(GOOD)} of {len(levels)} are in order")


def unreachable_tasks_text(traffic: RouteTraffic) -> str:
    """Return which tasks of a route have never accepted a connection, if any."""
    count = len(traffic.silent_task_ids)
    return f"{count} of its tasks accept{'s' * (count == 1)} no connections" if count else ""


def examine_gateway(error: str, traffic: Iterable[RouteTraffic]) -> tuple[CheckResult, ...]:
    """Return the findings about the gateway of this node."""
    remedy = f"unless they are starting, set {HTTPS_PORT} to their port, and let them listen on 0.0.0.0"
    return (
        *((CheckResult(check="routes", level=PROBLEM, text=error, remedy=GATEWAY_RETRIES),) if error else ()),
        *(
            CheckResult(
                check=f"{Check.ROUTE} {each.address}", level=PROBLEM, text=unreachable_tasks_text(each), remedy=remedy
            )
            for each in traffic
            if each.silent_task_ids
        ),
    )
