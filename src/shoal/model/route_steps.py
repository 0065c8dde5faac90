"""What a gateway does with a request before a task gets it. Steps run in order, and each may answer instead."""

from __future__ import annotations

from shoal.model.base import Struct

# what Authelia, Authentik and oauth2-proxy say about a user
IDENTITY_HEADERS = (
    *(f"remote-{each}" for each in ("user", "groups", "name", "email")),
    *(f"x-auth-request-{each}" for each in ("user", "groups", "email", "preferred-username")),
    *(f"x-authentik-{each}" for each in ("username", "groups", "entitlements", "email", "name", "uid", "jwt")),
    *(f"x-authentik-meta-{each}" for each in ("jwks", "outpost", "provider", "app", "version")),
    "x-forwarded-user",
)
MAX_PAGE_BYTES = 32 * 1024


class RateLimit(Struct, tag="rate_limit"):
    """A token bucket for each client on each node. The routes of a service with the same `scope` share it."""

    per_second: float
    burst: int
    scope: str = ""


class BodyLimit(Struct, tag="body_limit"):
    max_bytes: int


class Login(Struct, tag="login"):
    """The place among the steps at which `HttpRoute.logins` is enforced."""


class HashedLogin(Struct, tag="hashed_login"):
    """Basic authentication with lines from `htpasswd`. `user_header`: gets the user's name."""

    users: tuple[str, ...]
    realm: str = "traefik"
    user_header: str = ""
    removes_header: bool = False


class ForwardAuth(Struct, tag="forward_auth"):
    """Asks another service whether a request may pass. The leader fills in `service_id` and its tasks' `addresses`.

    `identity_headers`: copied from its answer to the request. `sent_headers`: the only ones that it gets; empty: all.
    `cookies`: names of those that it may set while it lets a request pass, or `*`.
    """

    service: str
    port: int
    path: str
    identity_headers: tuple[str, ...] = IDENTITY_HEADERS
    sent_headers: tuple[str, ...] = ()
    cookies: tuple[str, ...] = ("*",)
    service_id: str = ""
    addresses: tuple[str, ...] = ()


class Maintenance(Struct, tag="maintenance"):
    """Answers 503. The leader fills in `page`, the data of the `config` in Base64."""

    config: str = ""
    page: str = ""


class Redirect(Struct, tag="redirect"):
    """If the URL matches `pattern`, redirects to `template`, in which `{1}` is the first group."""

    pattern: str
    template: str
    is_permanent: bool = True


class RewritePath(Struct, tag="rewrite_path"):
    """Like `Redirect`, for the path that the task gets. `header`: gets the original one."""

    pattern: str
    template: str
    header: str = ""


class StripPrefix(Struct, tag="strip_prefix"):
    prefixes: tuple[str, ...]


class Headers(Struct, tag="headers"):
    """Each is `name:value`. An empty value removes the header."""

    request: tuple[str, ...] = ()
    response: tuple[str, ...] = ()


class Cors(Struct, tag="cors"):
    """Names an allowed origin in responses, and answers preflight requests with the headers in `preflight`."""

    origins: tuple[str, ...]
    preflight: tuple[str, ...]
    adds_vary: bool = False


class Sticky(Struct, tag="sticky"):
    """Keeps a client with one task. An empty `cookie` is named after the service."""

    cookie: str = ""
    attributes: str = "; Path=/; HttpOnly; Secure; SameSite=Lax"


Authentication = Login | HashedLogin | ForwardAuth
# no other spelling of a path may lead around these
Guard = Authentication | RateLimit | BodyLimit
RouteStep = Guard | Maintenance | Redirect | RewritePath | StripPrefix | Headers | Cors | Sticky
