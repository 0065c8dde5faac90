"""Judges a deployment by what its routes answer. Pure.

Tasks can't show that a site works: a proxy runs although its backend is gone, and a health check may pass while every
page fails. So the leader requests each route before a deployment, and again once all services have passed. Only a
change for the worse counts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from shoal.core.deployments.history import services_of
from shoal.core.orchestrate.slots import waits_for_lost_node
from shoal.core.paths.reports import failing_paths
from shoal.core.routes.answers import (
    LOST_PAGE_ADVICE,
    WHILE_STARTING,
    answer_text,
    falls_short,
    is_failure,
    is_page,
    patience_ns,
)
from shoal.core.routes.pages import Page, pages_of_spec
from shoal.core.services.defaults import is_replicated, wanted_replicas
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct, replace
from shoal.model.deployments import DeploymentHead, DeploymentPhase, DeploymentState
from shoal.model.page_checks import Standard
from shoal.model.routes import SiteAnswer

MAX_PAGES = 50
# an address that can't fail the deployment doesn't hold it up for longer than this
WARNING_WAIT_NS = SECOND_NS // 5


class SiteRound(Struct):
    """The latest answer of each address since all services have passed. None: the leader's own gateway can't ask."""

    answers: dict[str, SiteAnswer | None] = {}
    lasted_ns: int = 0


class SiteVerdict(Struct):
    """`notes`: by URL, what a person should know. `worse`: those URLs that answered before, and fail now.

    `is_news`: one of them has answered until this deployment began. `advice`: for the first of them.
    `unchecked`: the addresses that haven't shown that they work, although the release may not be to blame.
    """

    is_decided: bool = True
    notes: dict[str, str] = {}
    worse: tuple[str, ...] = ()
    is_news: bool = False
    advice: str = ""
    unchecked: tuple[str, ...] = ()


def pages_of(view: SwarmView, stack: str, left_out: Sequence[str] = ()) -> list[Page]:
    """Return the pages to request. A service without replicas has none, so that no request wakes one that sleeps."""
    firsts: dict[str, Page] = {}
    aliases: dict[str, Page] = {}
    for service in services_of(view, stack):
        is_off = is_replicated(service.spec) and not wanted_replicas(service)
        if not is_off and service.spec.name not in left_out:
            for page in pages_of_spec(service.spec):
                (aliases if page.is_alias else firsts)[page.address] = page
    return list((firsts | aliases).values())[:MAX_PAGES]


def with_statuses_before(state: DeploymentState, answers: Mapping[str, SiteAnswer | None]) -> DeploymentState:
    """Store the answers from before the first write. Those of a deployment that this one has cut short stay."""
    statuses = {address: answer.status for address, answer in answers.items() if answer and not is_failure(answer)}
    return replace(state, statuses_before=statuses | state.statuses_before)


def with_earlier_standard(state: DeploymentState, earlier: DeploymentState) -> DeploymentState:
    """Add what must answer again, unless the deployment before has passed its whole check.

    Otherwise a broken release would become the standard, and repeating it would succeed.
    """
    if earlier.was_live and not earlier.unchecked_sites:
        return state
    answered = {*earlier.statuses_before, *earlier.broken_sites, *earlier.unchecked_sites}
    pages = {address for address, status in earlier.statuses_before.items() if is_page(status)}
    return replace(state, broken_sites=tuple(sorted(answered)), lost_pages=tuple(sorted({*pages, *earlier.lost_pages})))


def judge_sites(view: SwarmView, deployment: DeploymentHead, found: SiteRound) -> SiteVerdict:
    """Return what the answers so far say about a deployment whose services have passed."""
    pages = pages_of(view, deployment.stack, tuple(deployment.state.to_prune))
    verdicts = [_judge_page(view, deployment, page, found) for page in pages]
    return SiteVerdict(
        is_decided=all(each.is_decided for each in verdicts),
        notes={url: note for each in verdicts for url, note in each.notes.items()},
        worse=tuple(url for each in verdicts for url in each.worse),
        is_news=any(each.is_news for each in verdicts),
        advice=next((each.advice for each in verdicts if each.worse), ""),
        unchecked=tuple(address for each in verdicts for address in each.unchecked),
    )


def _judge_page(view: SwarmView, deployment: DeploymentHead, page: Page, found: SiteRound) -> SiteVerdict:
    state = deployment.state
    before, answer = state.statuses_before.get(page.address), found.answers.get(page.address)
    standard = _standard_before(state, page)
    has_answered = standard > Standard.NONE
    if page.address not in found.answers:
        return SiteVerdict(is_decided=not has_answered and found.lasted_ns >= WARNING_WAIT_NS)
    if answer is None:
        notes = {page.url: "wasn't checked, because the leader's gateway doesn't answer"}
        return SiteVerdict(notes=notes, unchecked=(page.address,)) if has_answered else SiteVerdict()
    # a failure gets a note even if it can't fail the deployment
    if not falls_short(answer, max(standard, Standard.ANSWER), is_guarded=page.is_guarded):
        return SiteVerdict()
    text, has_lost_page = answer_text(answer.status), not is_failure(answer)
    # a host that was down already explains nothing if the address answered without it
    ignored_services = state.broken_before if before is not None else ()
    if excuse := _fault_of_hosts(view, deployment.stack, answer, ignored_services):
        return SiteVerdict(notes={page.url: f"{text}, which may be because {excuse}"}, unchecked=(page.address,))
    if not has_answered:
        return SiteVerdict(notes={page.url: text})
    return SiteVerdict(
        is_decided=found.lasted_ns >= _patience_ns(view, state, answer),
        notes={page.url: text},
        worse=(page.url,),
        is_news=is_page(before) if has_lost_page else before is not None,
        advice=LOST_PAGE_ADVICE if has_lost_page else "",
    )


def _standard_before(state: DeploymentState, page: Page) -> Standard:
    if is_page(state.statuses_before.get(page.address)) or page.address in state.lost_pages:
        return Standard.PAGE
    has_answered = page.address in state.statuses_before or page.address in state.broken_sites
    return Standard.ANSWER if has_answered else Standard.NONE


def _patience_ns(view: SwarmView, state: DeploymentState, answer: SiteAnswer) -> int:
    if state.phase == DeploymentPhase.UNDOING and not state.returned:
        return 0
    return patience_ns(
        answer.status, [service.spec for service in filter(None, map(view.service_named, state.watched))]
    )


def _fault_of_hosts(view: SwarmView, stack: str, answer: SiteAnswer, ignored_services: Sequence[str]) -> str:
    """Return what is wrong between the leader and the stack's tasks, if anything. No undo would mend that."""
    node_ids = set()
    for service in services_of(view, stack):
        tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
        is_away = [waits_for_lost_node(view, task) or is_down(view.node(task.node_id)) for task in tasks]
        if tasks and all(is_away) and service.spec.name not in ignored_services:
            return f"the node of {service.spec.name} is down"
        node_ids |= {task.node_id for task in tasks if not task.status.state.is_terminal}
    if answer.status in WHILE_STARTING:
        # any other status has come from a task, so the way to that task is sound
        node_ids |= {node.id for node in view.nodes() if node.manager_status is not None}
    if any({path.start.id, path.end.id} <= node_ids for path in failing_paths(view)):
        return "a link between nodes is broken; see `shoal node links`"
    return ""
