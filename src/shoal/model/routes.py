"""What the gateway of a node serves on ports 80 and 443, and what it counts. It is never written to a disk."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from shoal.model.base import Call, Struct
from shoal.model.route_steps import RouteStep

HTTP_PORT, HTTPS_PORT = 80, 443
# The gateways open websockets from these ports, which no kernel chooses by default. So a task's node can tell them from
# requests, and doesn't wait for them to end.
WEBSOCKET_SOURCE_PORTS = range(61_440, 65_536)
FULL_WEIGHT = 256
# at the end of a route's path: it gets that path only
EXACT = "$"


class RouteTarget(Struct):
    """A task that gets requests, at its address in the routing mesh. Its share is in proportion to its `weight`."""

    task_id: str
    address: str
    port: int
    weight: int = FULL_WEIGHT
    protocol: str = "http"


class HttpRoute(Struct):
    """The requests for a host name, or all names below one (`*.example.com`), whose paths begin with `path`.

    `path`: empty, or whole segments without a slash at the end. `wait_ms`: how long a request waits for a task.
    `allowed`: subnets of the only clients that get in; None: all do. `logins`: for basic authentication, the SHA-256
    of `SERVICE_ID:USER:PASSWORD` for each user, in hexadecimal; None: it needs none.
    `ignored_paths`: their requests don't count for scaling, and get 200 while the service `is_asleep`.
    `is_text_prefix`: `/api` also gets `/apis`, as in Traefik. `hsts`: the value of that header.
    `affinity`, `prefers_near`: see `IngressPort`; of the affinities, routes know only prefer-local.
    `ends_streams`: requests wait until its last tasks have stopped, so event streams must not hold these up.
    """

    host: str
    service_id: str
    service_name: str
    path: str = ""
    targets: tuple[RouteTarget, ...] = ()
    wait_ms: int = 0
    allowed: tuple[str, ...] | None = None
    logins: tuple[str, ...] | None = None
    is_logged: bool = False
    ignored_paths: tuple[str, ...] = ()
    is_asleep: bool = False
    is_text_prefix: bool = False
    steps: tuple[RouteStep, ...] = ()
    hsts: str = ""
    compresses: bool = False
    affinity: str = "random"
    prefers_near: bool = False
    ends_streams: bool = False

    @property
    def address(self) -> str:
        """Host and path, which no other route has."""
        return self.host + self.path


class WebCertificate(Struct):
    """A certificate for routes. `bundle`: its chain and then its key, PEM. `names`: the host names that it is for."""

    bundle: str
    names: tuple[str, ...]
    issuer: str
    not_before_ns: int
    not_after_ns: int


class HostIdentity(Struct):
    """The certificate of a host name, and what answers its ACME challenges.

    `bundle`: the chain of certificates and its key, PEM; empty: there is none yet. `thumbprint`: of the ACME account
    for which challenges are answered; empty: they aren't.
    """

    bundle: str = ""
    thumbprint: str = ""


class GatewayState(Struct):
    """Routes by their addresses, identities by host names, and the subnets of proxies in front of the swarm."""

    routes: dict[str, HttpRoute] = {}
    identities: dict[str, HostIdentity] = {}
    trusted_proxies: tuple[str, ...] = ()


class GatewayChange(Struct):
    """What is new or different, and what has gone. If it is `complete`, everything else has gone, too."""

    changed: GatewayState = GatewayState()
    removed_addresses: tuple[str, ...] = ()
    removed_hosts: tuple[str, ...] = ()
    complete: bool = False


class TaskTraffic(Struct):
    """The requests that a gateway has sent to a task, and the responses that it has begun to get. No websockets."""

    requests: int = 0
    responses: int = 0
    # 5xx responses, and connections that ended without a valid one
    errors: int = 0
    # those of `requests` whose connection was refused, timed out or broke
    failed_attempts: int = 0
    # not a counter: the requests that the task has now
    in_progress: int = 0


class RouteTiming(Struct):
    """The responses that a gateway has timed, which are a sample while it is busy. Each counter has 32 bits."""

    responses: int = 0
    slow_responses: int = 0
    milliseconds: int = 0


class RouteTraffic(Struct):
    """What one node's gateway has seen of a route since its process began.

    `responses`: by status class, such as `2xx`. `in_progress` includes requests that wait, and `websockets`.
    `response_seconds`: the mean time until a task began to answer, of about the last thousand requests.
    `task_responses`: those that its present tasks have begun to send. `tasks`: by their ids.
    `silent_task_ids`: tasks that haven't accepted a connection yet.
    `counted_…`: without the requests for ignored paths.
    `odd_requests`: those that a task has answered with 501 or 505.
    `forwarded_requests`: those with forwarding headers that haven't come from a trusted proxy.
    `looping_requests`: those of them that were redirected to HTTPS although their visitor had used it.
    """

    address: str
    service_id: str
    service_name: str
    requests: int = 0
    responses: dict[str, int] = {}
    in_progress: int = 0
    websockets: int = 0
    counted_requests: int = 0
    counted_in_progress: int = 0
    response_seconds: float = 0.0
    task_responses: int = 0
    silent_task_ids: tuple[str, ...] = ()
    tasks: dict[str, TaskTraffic] = {}
    timing: RouteTiming = RouteTiming()
    odd_requests: int = 0
    forwarded_requests: int = 0
    looping_requests: int = 0


class SiteAnswer(Struct):
    """What a visitor gets. `status`: 0 if there is no answer in time. `is_maintenance`: a 503 with `Retry-After`."""

    status: int
    is_maintenance: bool = False


# Requests a host name and a path through the node's own gateway. None: that gateway doesn't work.
RequestPage = Callable[[str, str], Awaitable[SiteAnswer | None]]


class LoggedRequest(Struct):
    """A line of a node's logs of requests. `client`: `-` unless the route is logged.

    `task`: HAProxy's name of the server. `ended`: its termination state. `count`: how many requests it stands for.
    """

    time: str
    client: str
    service: str
    method: str
    host: str
    path: str
    status: int
    milliseconds: int
    task: str
    ended: str = ""
    count: int = 1

    @property
    def task_id(self) -> str:
        return "" if self.task.startswith("<") else self.task.partition(".")[0]


class RouteLogRead(Struct, tag="route-log-read"):
    """The last requests; and of all that match, their number, their commonest paths and tasks, and their clients."""

    requests: tuple[LoggedRequest, ...] = ()
    total: int = 0
    paths: dict[str, int] = {}
    tasks: dict[str, int] = {}
    clients: tuple[str, ...] = ()


class ReadRouteLog(Struct, Call[RouteLogRead], tag="read-route-log"):
    """`address`: a host and the start of a path. `service_names`: None for all."""

    tail: int
    since_ns: int = 0
    only_failed: bool = False
    address: str = ""
    service_names: tuple[str, ...] | None = None
