"""Turns Traefik's middlewares into the options of a route.

Each reader removes the settings that it understands, and whatever is left is refused.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Callable, Iterator, Mapping
from ipaddress import ip_network

from shoal.core.routes.options import RouteOptions, header_lines, header_name, parse_forward_auth
from shoal.core.settings.values import duration_ns, go_switch, matching, number, subnets, words
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.route_steps import (
    BodyLimit,
    Cors,
    HashedLogin,
    Headers,
    RateLimit,
    Redirect,
    RewritePath,
    RouteStep,
    Sticky,
    StripPrefix,
)

Settings = dict[str, str]
# HAProxy's Lua returns 20 groups, of which three aren't the user's
MAX_GROUPS = 16
whole_number = number(r"-?\d{1,18}", "a number")
_path = matching(r"/[\w.~%/:@+=-]*", "{} is not a path")
_cookie_name = matching(r"[\w.-]*", "{} is not the name of a cookie")
_user = matching(
    r"[ -9;-~]+:(\$(apr1|1)\$[!-#%-~]{0,8}\$[\w./]{22}|\$2[abxy]\$(0[4-9]|1[0-7])\$[\w./]{53}|\{SHA\}[\w+/]{27}=)",
    "each user must be NAME:HASH from htpasswd; in a Compose file, write each $ as $$",
)
_SWITCHED_HEADERS = {
    "framedeny": ("x-frame-options", "DENY"),
    "contenttypenosniff": ("x-content-type-options", "nosniff"),
    "browserxssfilter": ("x-xss-protection", "1; mode=block"),
}
_TEXT_HEADERS = {
    "customframeoptionsvalue": "x-frame-options",
    "custombrowserxssvalue": "x-xss-protection",
    "contentsecuritypolicy": "content-security-policy",
    "contentsecuritypolicyreportonly": "content-security-policy-report-only",
    "referrerpolicy": "referrer-policy",
    "permissionspolicy": "permissions-policy",
    "featurepolicy": "feature-policy",
}
# by kind, the settings that change nothing here: they are about plain HTTP, or tune Traefik itself
_WITHOUT_EFFECT = {
    "headers": r"ssl(redirect|temporaryredirect|host|forcehost|proxyheaders\..*)|forcestsheader|hostsproxyheaders",
    "redirectscheme": "permanent|port",
    "buffering": "mem(request|response)bodybytes|retryexpression",
    "compress": "|minresponsebodybytes|encodings|defaultencoding",
    "forwardauth": "trustforwardheader|maxresponsebodysize|preservelocationheader",
    "stripprefix": "forceslash",
    "retry": "attempts|initialinterval",
    "contenttype": "|autodetect",
}


def is_https_redirect(middleware: Mapping[str, str]) -> bool:
    is_to_https = middleware.get("redirectscheme.scheme") == "https"
    return is_to_https and all(key.startswith("redirectscheme.") for key in middleware)


def with_middleware(options: RouteOptions, middleware: Mapping[str, str], scope: str) -> RouteOptions:
    """Add a middleware. `scope` tells its use from others in the service. Raises ValueError, InvalidArgument."""
    kind, *others = sorted({key.partition(".")[0] for key in middleware})
    if others:
        raise ValueError(f"it is both {kind} and {others[0]}")
    given = {key.partition(".")[2]: value for key, value in middleware.items()}
    settings = {key: value for key, value in given.items() if not re.fullmatch(_WITHOUT_EFFECT.get(kind, "-"), key)}
    try:
        if kind in ("ipallowlist", "ipwhitelist"):
            options = replace(options, allowed=_in_both(options.allowed, subnets(settings.pop("sourcerange"))))
        elif kind == "compress":
            # these are never compressed
            if {*words(settings.get("excludedcontenttypes", ""))} <= {"text/event-stream", "application/grpc"}:
                settings.pop("excludedcontenttypes", "")
            options = replace(options, compresses=go_switch(given.get("") or "true"))
        elif is_https_redirect(middleware):
            del settings["scheme"]
        elif kind in _READERS:
            added = (replace(s, scope=scope) if isinstance(s, RateLimit) else s for s in _READERS[kind](settings))
            options = replace(options, steps=(*options.steps, *added))
    except KeyError as missing:
        raise ValueError(f"Shoal needs {kind}.{missing.args[0]}, and it has only {', '.join(middleware)}") from None
    if settings:
        raise ValueError(f"Shoal doesn't implement {', '.join(f'{kind}.{key}' for key in settings)}")
    return options


def _in_both(earlier: tuple[str, ...] | None, listed: tuple[str, ...]) -> tuple[str, ...]:
    if earlier is None:
        return tuple(sorted(listed))
    ones, others = list(map(ip_network, earlier)), list(map(ip_network, listed))
    return tuple(sorted({str(a if a.prefixlen > b.prefixlen else b) for a in ones for b in others if a.overlaps(b)}))


def _is_on(settings: Settings, key: str) -> bool:
    return go_switch(settings.pop(key, "false"))


def _names(settings: Settings, key: str) -> tuple[str, ...]:
    return tuple(map(header_name, words(settings.pop(key, ""))))


def _below(settings: Settings, prefix: str) -> Settings:
    return {key.removeprefix(prefix): settings.pop(key) for key in sorted(settings) if key.startswith(prefix)}


def _headers(settings: Settings) -> Iterator[RouteStep]:
    response = _below(settings, "customresponseheaders.")
    response |= dict(header for key, header in _SWITCHED_HEADERS.items() if _is_on(settings, key))
    response |= {name: value for key, name in _TEXT_HEADERS.items() if (value := settings.pop(key, ""))}
    scope = "; includeSubDomains" * _is_on(settings, "stsincludesubdomains")
    scope += "; preload" * _is_on(settings, "stspreload")
    if seconds := whole_number(settings.pop("stsseconds", "0")):
        response["strict-transport-security"] = f"max-age={seconds}{scope}"
    adds_vary = _is_on(settings, "addvaryheader")
    if adds_vary or any(key.startswith("accesscontrol") for key in settings):
        both = {"access-control-allow-credentials": "true"} if _is_on(settings, "accesscontrolallowcredentials") else {}
        origins = words(
            matching("[ -~]*", "{} is no list of origins")(settings.pop("accesscontrolalloworiginlist", ""))
        )
        preflight = both | _cors_headers(settings, "allow-headers", "allow-methods", "max-age")
        response |= both | _cors_headers(settings, "expose-headers")
        yield Cors(origins=origins, preflight=header_lines(preflight), adds_vary=adds_vary)
    request = _below(settings, "customrequestheaders.")
    if request or response:
        yield Headers(request=header_lines(request), response=header_lines(response))


def _cors_headers(settings: Settings, *names: str) -> Settings:
    found = {name: words(settings.pop(f"accesscontrol{name.replace('-', '')}", "")) for name in names}
    return {f"access-control-{name}": ",".join(items) for name, items in found.items() if items}


def _basic_auth(settings: Settings) -> Iterator[RouteStep]:
    yield HashedLogin(
        users=tuple(map(_user, words(settings.pop("users")))),
        realm=matching(r"[ !#-\[\]-~]*", "{} is not a realm")(settings.pop("realm", "traefik")),
        user_header=header_name(settings.pop("headerfield")) if "headerfield" in settings else "",
        removes_header=_is_on(settings, "removeheader"),
    )


def _forward_auth(settings: Settings) -> Iterator[RouteStep]:
    yield replace(
        parse_forward_auth(settings.pop("address")),
        identity_headers=_names(settings, "authresponseheaders"),
        sent_headers=_names(settings, "authrequestheaders"),
        cookies=tuple(map(_cookie_name, words(settings.pop("addauthcookiestoresponse", "")))),
    )


def _rate_limit(settings: Settings) -> Iterator[RouteStep]:
    period = settings.pop("period", "1s")
    period_ns = duration_ns("1ms")(f"{period}s" if period.isdecimal() else period)
    average, burst = (whole_number(settings.pop(key, "0")) for key in ("average", "burst"))
    if average > 0:
        yield RateLimit(per_second=average * SECOND_NS / period_ns, burst=max(1, burst))


def _buffering(settings: Settings) -> Iterator[RouteStep]:
    if settings.get("maxresponsebodybytes") == "0":
        del settings["maxresponsebodybytes"]
    if (max_bytes := whole_number(settings.pop("maxrequestbodybytes", "0"))) > 0:
        yield BodyLimit(max_bytes=max_bytes)


def _substitution(settings: Settings) -> tuple[str, str]:
    """Return a pattern for the whole text and its template, which replace the first match as Go would."""
    # only what means the same in Go, in Python and in HAProxy's PCRE
    portable = r"(\\[^\w\s]|\\[dDwWsSb]|\(\?(:|i\)|P<\w+>)|\((?![?*])|[^\\(])+"
    regex = matching(f"(?=[ -~]{{1,1000}}$){portable}", "Shoal doesn't implement the regex {}")(settings.pop("regex"))
    try:
        with warnings.catch_warnings(action="error"):
            compiled = re.compile(regex)
    except (re.error, FutureWarning, OverflowError, RecursionError) as error:
        raise ValueError(f"its regex is invalid: {error}") from None
    if compiled.groups > MAX_GROUPS:
        raise ValueError(f"its regex has more than {MAX_GROUPS} groups")
    groups = {str(each): each for each in range(compiled.groups + 1)} | dict(compiled.groupindex)

    def reference(found: re.Match[str]) -> str:
        name = found[1] or found[2]
        return f"{{{groups[name] + 2}}}" if name in groups else "" if name else "$"

    text = matching(r"(\$\{\w+\}|[!-z|~])*", "{} is not a valid replacement")(settings.pop("replacement"))
    template = re.sub(r"\$(?:\$|\{(\w+)\}|(\w+))", reference, text)
    return f"^(.*?)({regex})(.*)$", f"{{1}}{template}{{{compiled.groups + 3}}}"


def _redirect_regex(settings: Settings) -> Iterator[RouteStep]:
    pattern, template = _substitution(settings)
    yield Redirect(pattern=pattern, template=template, is_permanent=_is_on(settings, "permanent"))


def _replace_path_regex(settings: Settings) -> Iterator[RouteStep]:
    pattern, template = _substitution(settings)
    yield RewritePath(pattern=pattern, template=template.replace("?", "%3F"), header="x-replaced-path")


def _replace_path(settings: Settings) -> Iterator[RouteStep]:
    yield RewritePath(pattern="^", template=_path(settings.pop("path")), header="x-replaced-path")


def _add_prefix(settings: Settings) -> Iterator[RouteStep]:
    yield RewritePath(pattern="^(.*)$", template=_path(settings.pop("prefix")) + "{1}")


def _strip_prefix(settings: Settings) -> Iterator[RouteStep]:
    yield StripPrefix(prefixes=tuple(map(_path, words(settings.pop("prefixes")))))


def sticky_cookie(settings: Settings) -> Iterator[RouteStep]:
    """Read and remove the `sticky` settings of a load balancer. Raises ValueError."""
    is_on = any([_is_on(settings, "sticky"), _is_on(settings, "sticky.cookie")])  # both must be removed
    if is_on or any(key.startswith("sticky.cookie.") for key in settings):
        same_site = matching("(?i)|none|lax|strict", "{} is invalid")(settings.pop("sticky.cookie.samesite", ""))
        max_age = whole_number(settings.pop("sticky.cookie.maxage", "0"))
        attributes = {
            f"Path={_path(settings.pop('sticky.cookie.path', '/'))}": True,
            f"Max-Age={max_age}": max_age,
            "HttpOnly": _is_on(settings, "sticky.cookie.httponly"),
            "Secure": _is_on(settings, "sticky.cookie.secure"),
            f"SameSite={same_site.capitalize()}": same_site,
        }
        yield Sticky(
            cookie=_cookie_name(settings.pop("sticky.cookie.name", "")),
            attributes="".join(f"; {text}" for text, is_set in attributes.items() if is_set),
        )


_READERS: dict[str, Callable[[Settings], Iterator[RouteStep]]] = {
    "addprefix": _add_prefix,
    "basicauth": _basic_auth,
    "buffering": _buffering,
    "forwardauth": _forward_auth,
    "headers": _headers,
    "ratelimit": _rate_limit,
    "redirectregex": _redirect_regex,
    "replacepath": _replace_path,
    "replacepathregex": _replace_path_regex,
    "stripprefix": _strip_prefix,
}
