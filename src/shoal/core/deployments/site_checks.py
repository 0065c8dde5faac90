"""Judges a deployment by what its routes answer. Pure.

Tasks can't show that a site works: a proxy runs although its backend is gone, and a health check may pass while every
page fails. So the leader requests each route before a deployment, and again once all services have passed. Only a
change for the worse counts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from ipaddress import ip_address, ip_network

from shoal.core.deployments.history import services_of
from shoal.core.orchestrate.slots import waits_for_lost_node
from shoal.core.paths.reports import failing_paths
from shoal.core.routes.addresses import WILDCARD, Address
from shoal.core.routes.labels import routing_of
from shoal.core.routes.options import RouteOptions
from shoal.core.services.defaults import is_replicated, wanted_replicas
from shoal.core.settings.service import HTTPS_CHECK, PROGRESS_DEADLINE
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct, replace
from shoal.model.deployments import DeploymentHead, DeploymentPhase, DeploymentState
from shoal.model.route_steps import ForwardAuth
from shoal.model.routes import EXACT, SiteAnswer

MAX_PAGES = 50
# how long an address must keep failing
PATIENCE_NS = 30 * SECOND_NS
# A proxy gives these answers while its backend starts, which may take longer.
STARTING_PATIENCE_NS = 90 * SECOND_NS
_WHILE_STARTING = (0, HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
# Django answers 400 to a name that it doesn't know, Rails 403, and nginx 403 or 404 for an empty folder.
_REFUSALS = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
# where the leader's requests come from
_LOOPBACK = ip_address("127.0.0.1")
# an address that can't fail the deployment doesn't hold it up for longer than this
WARNING_WAIT_NS = SECOND_NS // 5


class Page(Struct):
    """What is requested of a route. `address` is the route's own, and so stays the same if a label changes `path`.

    `is_guarded`: the route itself may answer the leader with 403.
    """

    address: str
    host: str
    path: str
    is_guarded: bool = False

    @property
    def url(self) -> str:
        return f"https://{self.host}{'' if self.path == '/' else self.path}"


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
        spec, routing = service.spec, routing_of(service.spec.labels)
        is_off = is_replicated(spec) and not wanted_replicas(service)
        if routing is None or is_off or spec.name in left_out or HTTPS_CHECK.of(spec.labels) == "false":
            continue
        seen = set()
        for address, port in routing.ports.items():
            if not address.host.startswith(WILDCARD):
                path, is_guarded = _path(address, HTTPS_CHECK.of(spec.labels)), _is_guarded(routing.routes[address])
                page = Page(address=str(address), host=address.host, path=path, is_guarded=is_guarded)
                (aliases if (page.path, port) in seen else firsts)[page.address] = page
                seen.add((page.path, port))
    return list((firsts | aliases).values())[:MAX_PAGES]


def _path(address: Address, chosen: str) -> str:
    """Return a path that the route serves. For the route `/api`, both `/up` and `/api/up` mean `/api/up`."""
    if address.path.endswith(EXACT) or not chosen.startswith("/"):
        return address.path.removesuffix(EXACT) or "/"
    is_below_route = f"{chosen.partition('?')[0]}/".startswith(f"{address.path}/")
    return chosen if is_below_route else address.path + chosen


def _is_guarded(options: RouteOptions) -> bool:
    is_leader_allowed = options.allowed is None or any(_LOOPBACK in ip_network(each) for each in options.allowed)
    return not is_leader_allowed or any(isinstance(step, ForwardAuth) for step in options.steps)


def is_refusal(page: Page, answer: SiteAnswer) -> bool:
    """Whether an answer is a change for the worse if the address gave a page before."""
    return answer.status in _REFUSALS and not (page.is_guarded and answer.status == HTTPStatus.FORBIDDEN)


def is_failure(answer: SiteAnswer) -> bool:
    """A login, a redirect and a maintenance page are answers like any other."""
    return not answer.status or (answer.status >= HTTPStatus.INTERNAL_SERVER_ERROR and not answer.is_maintenance)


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
    pages = {address for address, status in earlier.statuses_before.items() if _is_page(status)}
    return replace(state, broken_sites=tuple(sorted(answered)), lost_pages=tuple(sorted({*pages, *earlier.lost_pages})))


def _is_page(status: int | None) -> bool:
    return status is not None and status < HTTPStatus.BAD_REQUEST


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
    has_answered = before is not None or page.address in state.broken_sites
    if page.address not in found.answers:
        return SiteVerdict(is_decided=not has_answered and found.lasted_ns >= WARNING_WAIT_NS)
    if answer is None:
        notes = {page.url: "wasn't checked, because the leader's gateway doesn't answer"}
        return SiteVerdict(notes=notes, unchecked=(page.address,)) if has_answered else SiteVerdict()
    has_lost_page = is_refusal(page, answer) and (_is_page(before) or page.address in state.lost_pages)
    if not has_lost_page and not is_failure(answer):
        return SiteVerdict()
    text = _failure_text(answer)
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
        is_news=_is_page(before) if has_lost_page else before is not None,
        advice=f"if that is on purpose, name another page in the label {HTTPS_CHECK.label}" if has_lost_page else "",
    )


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


def _fault_of_hosts(view: SwarmView, stack: str, answer: SiteAnswer, ignored_services: Sequence[str]) -> str:
    """Return what is wrong between the leader and the stack's tasks, if anything. No undo would mend that."""
    node_ids = set()
    for service in services_of(view, stack):
        tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
        is_away = [waits_for_lost_node(view, task) or is_down(view.node(task.node_id)) for task in tasks]
        if tasks and all(is_away) and service.spec.name not in ignored_services:
            return f"the node of {service.spec.name} is down"
        node_ids |= {task.node_id for task in tasks if not task.status.state.is_terminal}
    if answer.status in _WHILE_STARTING:
        # any other status has come from a task, so the way to that task is sound
        node_ids |= {node.id for node in view.nodes() if node.manager_status is not None}
    if any({path.start.id, path.end.id} <= node_ids for path in failing_paths(view)):
        return "a link between nodes is broken; see `shoal node links`"
    return ""
