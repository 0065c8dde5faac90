"""Judges a deployment by what its routes answer. Pure.

Tasks can't show that a site works: a proxy runs although its backend is gone, and a health check may pass while every
page fails. So the leader requests each route before a deployment, and again once all services have passed. Only a
change for the worse counts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from http import HTTPStatus

from shoal.core.deployments.history import services_of
from shoal.core.orchestrate.slots import waits_for_lost_node
from shoal.core.paths.reports import failing_paths
from shoal.core.routes.addresses import WILDCARD, Address
from shoal.core.routes.labels import routing_of
from shoal.core.services.defaults import is_replicated, wanted_replicas
from shoal.core.settings.service import HTTPS_CHECK, PROGRESS_DEADLINE
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct, replace
from shoal.model.deployments import DeploymentHead, DeploymentPhase, DeploymentState
from shoal.model.routes import EXACT, SiteAnswer

MAX_PAGES = 50
# how long an address must keep failing
PATIENCE_NS = 30 * SECOND_NS
# A proxy gives these answers while its backend starts, which may take longer.
STARTING_PATIENCE_NS = 90 * SECOND_NS
_WHILE_STARTING = (0, HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
# an address that can't fail the deployment doesn't hold it up for longer than this
WARNING_WAIT_NS = SECOND_NS // 5


class Page(Struct):
    """What is requested of a route. `address` is the route's own, and so stays the same if a label changes `path`."""

    address: str
    host: str
    path: str

    @property
    def url(self) -> str:
        return f"https://{self.host}{'' if self.path == '/' else self.path}"


class SiteRound(Struct):
    """The latest answer of each address since all services have passed. None: the leader's own gateway can't ask."""

    answers: dict[str, SiteAnswer | None] = {}
    lasted_ns: int = 0


class SiteVerdict(Struct):
    """`notes`: by URL, what a person should know. `worse`: those URLs that answered before, and fail now.

    `is_news`: one of them has answered until this deployment began.
    """

    is_decided: bool = True
    notes: dict[str, str] = {}
    worse: tuple[str, ...] = ()
    is_news: bool = False


def pages_of(view: SwarmView, stack: str, left_out: Sequence[str] = ()) -> list[Page]:
    """Return the pages to request. A service without replicas has none, so that no request wakes one that sleeps."""
    firsts: dict[str, Page] = {}
    aliases: dict[str, Page] = {}
    for service in services_of(view, stack):
        spec, routing = service.spec, routing_of(service.spec.labels)
        is_off = is_replicated(spec) and not wanted_replicas(service)
        if routing is None or is_off or spec.name in left_out or HTTPS_CHECK.of(spec.labels) == "false":
            continue
        seen = set()
        for address, port in routing.ports.items():
            if not address.host.startswith(WILDCARD):
                page = Page(address=str(address), host=address.host, path=_path(address, HTTPS_CHECK.of(spec.labels)))
                (aliases if (page.path, port) in seen else firsts)[page.address] = page
                seen.add((page.path, port))
    return list((firsts | aliases).values())[:MAX_PAGES]


def _path(address: Address, chosen: str) -> str:
    """Return a path that the route serves. For the route `/api`, both `/up` and `/api/up` mean `/api/up`."""
    if address.path.endswith(EXACT) or not chosen.startswith("/"):
        return address.path.removesuffix(EXACT) or "/"
    is_below_route = f"{chosen.partition('?')[0]}/".startswith(f"{address.path}/")
    return chosen if is_below_route else address.path + chosen


def is_failure(answer: SiteAnswer) -> bool:
    """A login, a redirect and a maintenance page are answers like any other."""
    return not answer.status or (answer.status >= HTTPStatus.INTERNAL_SERVER_ERROR and not answer.is_maintenance)


def with_statuses_before(state: DeploymentState, answers: Mapping[str, SiteAnswer | None]) -> DeploymentState:
    """Store the answers from before the first write. Those of a deployment that this one has cut short stay."""
    statuses = {address: answer.status for address, answer in answers.items() if answer and not is_failure(answer)}
    return replace(state, statuses_before=statuses | state.statuses_before)


def sites_left_broken(earlier: DeploymentState) -> tuple[str, ...]:
    """Return what the next deployment must mend to be live. Otherwise, repeating a failed one would succeed."""
    if earlier.was_live or not earlier.site_notes:
        return ()
    return tuple(sorted({*earlier.statuses_before, *earlier.broken_sites}))


def judge_sites(view: SwarmView, deployment: DeploymentHead, found: SiteRound) -> SiteVerdict:
    """Return what the answers so far say about a deployment whose services have passed."""
    state, notes, worse = deployment.state, {}, []
    is_decided, is_news = True, False
    for page in pages_of(view, deployment.stack, tuple(state.to_prune)):
        before, answer = state.statuses_before.get(page.address), found.answers.get(page.address)
        has_answered = before is not None or page.address in state.broken_sites
        if page.address not in found.answers:
            is_decided &= not has_answered and found.lasted_ns >= WARNING_WAIT_NS
        elif answer is None:
            if before is not None:
                notes[page.url] = "wasn't checked, because the leader's gateway doesn't answer"
        elif not is_failure(answer):
            if answer.status == HTTPStatus.NOT_FOUND and before is not None and before < HTTPStatus.BAD_REQUEST:
                notes[page.url] = f"answers 404, but answered {before} before"
        elif not has_answered:
            notes[page.url] = _failure_text(answer)
        elif excuse := _fault_of_hosts(view, deployment, answer):
            notes[page.url] = f"{_failure_text(answer)}, which may be because {excuse}"
        else:
            notes[page.url] = _failure_text(answer)
            worse.append(page.url)
            is_news |= before is not None
            is_decided &= found.lasted_ns >= _patience_ns(view, state, answer)
    return SiteVerdict(is_decided=is_decided, notes=notes, worse=tuple(worse), is_news=is_news)


def _failure_text(answer: SiteAnswer) -> str:
    return f"answers {answer.status}" if answer.status else "gives no answer"


def _patience_ns(view: SwarmView, state: DeploymentState, answer: SiteAnswer) -> int:
    """A progress deadline that somebody has set says how long a start may take."""
    if state.phase == DeploymentPhase.UNDOING and not state.returned:
        return 0
    if answer.status not in _WHILE_STARTING:
        return PATIENCE_NS
    labels = [service.spec.labels for service in filter(None, map(view.service_named, state.watched))]
    chosen_ns = [PROGRESS_DEADLINE.of(each) for each in labels if PROGRESS_DEADLINE.is_set(each)]
    return max(chosen_ns, default=STARTING_PATIENCE_NS)


def _fault_of_hosts(view: SwarmView, deployment: DeploymentHead, answer: SiteAnswer) -> str:
    """Return what is wrong between the leader and the stack's tasks, if anything. No undo would mend that."""
    node_ids = set()
    for service in services_of(view, deployment.stack):
        tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
        is_away = [waits_for_lost_node(view, task) or is_down(view.node(task.node_id)) for task in tasks]
        if tasks and all(is_away) and service.spec.name not in deployment.state.broken_before:
            return f"the node of {service.spec.name} is down"
        node_ids |= {task.node_id for task in tasks if not task.status.state.is_terminal}
    if answer.status in _WHILE_STARTING:
        # any other status has come from a task, so the way to that task is sound
        node_ids |= {node.id for node in view.nodes() if node.manager_status is not None}
    if any({path.start.id, path.end.id} <= node_ids for path in failing_paths(view)):
        return "a link between nodes is broken; see `shoal node links`"
    return ""
