"""Judges the answer to a page, whether it has come from a new task or through a route. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from http import HTTPStatus

from shoal.core.settings.service import HTTPS_CHECK, PROGRESS_DEADLINE
from shoal.lib.units import SECOND_NS
from shoal.model.page_checks import BadPage, Standard
from shoal.model.routes import SiteAnswer
from shoal.model.specs import ServiceSpec

# how long an address must keep failing
PATIENCE_NS = 30 * SECOND_NS
# A proxy gives these answers while its backend starts, which may take longer.
STARTING_PATIENCE_NS = 90 * SECOND_NS
WHILE_STARTING = (0, HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
# Django answers 400 to a name that it doesn't know, Rails 403, and nginx 403 or 404 for an empty folder.
_REFUSALS = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
LOST_PAGE_ADVICE = f"if that is on purpose, name another page in the label {HTTPS_CHECK.label}"
# nothing shows whether a silent task hangs, is still loading, or waits for the old one to end
SILENCE_ADVICE = (
    f"if it starts slowly, set the label {PROGRESS_DEADLINE.label}; "
    "if it waits for a lock of the old task, set update_config.order to stop-first"
)


def is_failure(answer: SiteAnswer) -> bool:
    """A login, a redirect and a maintenance page are answers like any other."""
    return not answer.status or (answer.status >= HTTPStatus.INTERNAL_SERVER_ERROR and not answer.is_maintenance)


def is_page(status: int | None) -> bool:
    return status is not None and 0 < status < HTTPStatus.BAD_REQUEST


def standard_of(answer: SiteAnswer | None) -> Standard:
    if answer is None or is_failure(answer):
        return Standard.NONE
    return Standard.PAGE if is_page(answer.status) else Standard.ANSWER


def falls_short(answer: SiteAnswer, standard: Standard, *, is_guarded: bool = False) -> bool:
    """Whether an answer is a change for the worse. `is_guarded`: the route itself may have answered with 403."""
    if is_failure(answer):
        return standard >= Standard.ANSWER
    is_refusal = answer.status in _REFUSALS and not (is_guarded and answer.status == HTTPStatus.FORBIDDEN)
    return is_refusal and standard == Standard.PAGE


def patience_ns(status: int, specs: Iterable[ServiceSpec]) -> int:
    """Return how long a page may fall short. A progress deadline that somebody has set says how long a start takes."""
    if status not in WHILE_STARTING:
        return PATIENCE_NS
    chosen_ns = [PROGRESS_DEADLINE.of(spec.labels) for spec in specs if PROGRESS_DEADLINE.is_set(spec.labels)]
    return max(chosen_ns, default=STARTING_PATIENCE_NS)


def answer_text(status: int) -> str:
    return f"answers {status}" if status else "gives no answer"


def bad_page_text(page: BadPage) -> str:
    """Return what continues a sentence about a new task."""
    text = f"gets no visitors, since {page.url} {answer_text(page.status)} there, unlike in the old task"
    if not page.status:
        return f"{text}; {SILENCE_ADVICE}"
    return f"{text}; {LOST_PAGE_ADVICE}" if page.status in _REFUSALS else text
