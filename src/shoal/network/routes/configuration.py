"""The fixed part of HAProxy's configuration.

Nothing that a user has written is part of it: routes, clients and logins are entries of maps (`layout.py`). Paths are
relative to the directory of a generation.
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib import resources

from shoal.network.routes.request_log import SLOW_MILLISECONDS, UNANSWERED_LABEL
from shoal.network.routes.supervisor import CHROOT_DIRECTORY

ADMIN_SOCKET = "admin.sock"
CERTIFICATE_LIST = "certificates.list"
TIMED_TABLE, ODD_TABLE = "timed", "odd"
STREAMS_TABLE = "streams"
SCRIPT_FILE = "actions.lua"
# gets an entry when the process must ask its clients to connect again
RETIRED_MAP = "retired.map"
# a process that only checks the files has no listeners, and binds nothing
CHECK_ENVIRONMENT = {"PLAIN": "127.0.0.1:80", "SECURE": "127.0.0.1:443"}
MIN_CONNECTIONS, MAX_CONNECTIONS = 400, 8_000
# A client that doesn't read costs HAProxy about 220 KB, so together they take about a fifth of the host's memory.
HOST_BYTES_PER_CONNECTION = 1_000_000
# A request is lost if a balancer reuses a connection just as the gateway closes it, so the balancer must close first.
KEEP_ALIVE_SECONDS = 130
# from this share of the limit on, only trusted proxies may leave their connections idle
CROWDED_SHARE = 0.75
# how many trusted proxies a request may have passed
MAX_PROXY_HOPS = 4
# A task that refuses connections is tried twice a second, for as long as it takes the swarm to notice a crash.
RETRIES = 20
# A busier gateway writes lines about this many of its quick answers. The others would be missed, since they are rare.
SAMPLES_PER_SECOND = 100
ALWAYS_SAMPLED_MILLISECONDS = 100

# one script, in which each part uses the functions of those before it
SCRIPT = "".join(
    resources.files(__package__).joinpath(f"{name}.lua").read_text()
    for name in ("spellings", "steps", "authentication", "wait", "unanswered")
)

_LINE_START = (
    '{"time":"%[date,utime(%Y-%m-%dT%H:%M:%SZ)]","client":"%[var(txn.logged_client,-)]",'
    '"service":"%[var(txn.route),field(5,:)]","method":"%[var(txn.method),bytes(0,32),json(utf8s)]",'
    '"host":"%[var(txn.host),json(utf8s)]","path":"%[var(txn.path),bytes(0,500),json(utf8s)]",'
)
_ACCESS_LINE = _LINE_START + '"status":%ST,"bytes":%B,"milliseconds":%Ta,"task":"%s","ended":"%ts"}'
# follows each request's line; see `request_log.Sampler`
_MEASUREMENT = "|%[var(txn.route),field(4,:)],%[var(txn.weight,1)],%[var(txn.took)],%[var(txn.is_stream,0)]"
# SH: the server has ended the connection before its headers
_UNANSWERED_LINE = _LINE_START + (
    '"status":502,"bytes":0,"milliseconds":%[date(0,ms),sub(txn.began)],"task":"%s","ended":"SH"}'
)

# One thread: with more, a request could see a route's last task, lose it to another thread, and fail instead of wait.
_GLOBAL = """global
  nbthread 1
  maxconn {connections}
  no strict-limits
  max-spread-checks 50ms
  chroot {root}
  uid {user_id}
  gid {group_id}
  stats socket unix@{socket} mode 600 level admin
  stats timeout 1m
  log stdout len 4000 format raw local0 info
  # 48 KB for a client's headers, and the rest for those that are added
  tune.bufsize 65536
  tune.maxrewrite 16384
  tune.http.maxhdr 500
  # an upload sends one window for each round trip
  tune.h2.initial-window-size 2097152
  lua-load {script}
  ssl-default-bind-options ssl-min-ver TLSv1.2

defaults base
  mode http
  option http-no-delay
  timeout client 5m
  timeout client-fin 30s
  timeout http-request 10s
  timeout http-keep-alive {keep_alive_seconds}s
  option clitcpka
  clitcpka-idle 1m
"""

# A route's value in routes.map is BACKEND:FLAGS:WAIT_MS:SERVICE_ID:SERVICE_NAME; `layout.py` has the flags.
_FRONTEND = r"""
frontend gateway from base
  bind "${{PLAIN-{plain}}}"
  bind "${{SECURE-{secure}}}" ssl crt-list {certificates} alpn h2,http/1.1
  log global
  option dontlognull
  error-log-format "-"
  log-format '{access_line}'

  filter lua.unanswered
  http-after-response set-var(txn.is_answered) bool(1)
  acl was_unanswered var(txn.was_unanswered) -m found
  http-after-response set-var-fmt(txn.ended) %ts if was_unanswered
  acl has_client_left var(txn.ended) -m beg C
  http-after-response set-status 499 if has_client_left
  # HAProxy has given up this request's own line, and `debug` is the only way for a rule to write another
  http-after-response set-var-fmt(txn.line) '{unanswered_line}' if was_unanswered !has_client_left
  http-after-response set-var(txn.line) var(txn.line),debug({unanswered_label},stdout) if was_unanswered

  http-request set-log-level silent
  http-request set-var(txn.host) req.fhdr(host),field(1,:),lower,rtrim(.)
  http-request set-var(txn.path) path

  acl is_proxied src,map_ip(trusted.map) -m found
  acl client_is_proxy var(txn.client),map_ip(trusted.map) -m found
  http-request set-var(txn.client) src
  # after a visitor's open quote, the address that a proxy appends would count as part of the visitor's
  http-request replace-header X-Forwarded-For '^.*"(.*)$' 'unknown\1' if is_proxied
{hops}\
  http-request set-var(txn.secure) bool(1) if {{ ssl_fc }} || is_proxied {{ req.hdr(x-forwarded-proto) -m str https }}
  acl has_forwarding_header req.hdr(x-forwarded-for) -m found
  acl has_forwarding_header req.hdr(x-forwarded-proto) -m found
  acl has_forwarding_header req.hdr(x-real-ip) -m found
  acl has_forwarding_header req.hdr(forwarded) -m found
  http-request set-var-fmt(txn.unlisted) proto=%[req.hdr(x-forwarded-proto)] if has_forwarding_header !is_proxied
  # a proxy passes on all other such headers as its visitor sent them
  http-request del-header ^(x[^a-z0-9]forwarded([^a-z0-9]|$)|x[^a-z0-9]real[^a-z0-9]ip$|forwarded$) -m reg

  acl is_challenge path_reg ^/\.well-known/acme-challenge/[A-Za-z0-9_-]+$
  http-request set-var(txn.thumbprint) var(txn.host),map(challenges.map) if is_challenge
  http-request return status 200 content-type text/plain lf-string "%[path,field(-1,/)].%[var(txn.thumbprint)]" \
if {{ var(txn.thumbprint) -m found }}

  acl is_routed var(txn.route) -m found
  http-request return status 400 unless {{ req.fhdr(host) -m reg ^[A-Za-z0-9._-]+(:[0-9]+)?$ }}
  http-request set-var(txn.route) var(txn.host),concat(,txn.path,/?),map_beg(routes.map)
  http-request set-var(txn.route) var(txn.host),regsub('^[a-z0-9-]+',*),concat(,txn.path,/?),map_beg(routes.map) \
unless is_routed
  http-request return status 404 content-type text/plain string "No service has this address.\n" unless is_routed
  acl is_from_unlisted_proxy var(txn.unlisted) -m found
  http-request track-sc2 var(txn.route),field(1,:) table {odd_table} if is_from_unlisted_proxy
  http-request sc-inc-gpc(1,2) if is_from_unlisted_proxy
  http-request sc-inc-gpc(2,2) if {{ var(txn.unlisted) -m str proto=https }} !{{ ssl_fc }}
  http-request redirect location https://%[var(txn.host)]%[pathq] code 308 unless {{ var(txn.secure) -m found }}

  # No rule sees the errors that HAProxy itself answers, so a request is logged unless its response says otherwise.
  http-request set-log-level info
  # as text, since a variable loses the methods that HAProxy has no number for
  http-request set-var(txn.method) method,concat()
  http-request set-var(txn.began) date(0,ms)
  http-request set-header X-Forwarded-For %[var(txn.client)]
  http-request set-header X-Real-IP %[var(txn.client)]
  http-request set-header X-Forwarded-Proto https
  http-request set-header X-Forwarded-Host %[req.fhdr(host)]
  # after an upgrade to HTTP/2, a client could send requests that nobody checks
  http-request del-header Upgrade if {{ req.hdr(upgrade) -i -m beg h2 }}
  # a route without flags needs none of the other rules for requests
  acl is_plain var(txn.route),field(2,:) -m str -- -
  http-request set-var(txn.backend) var(txn.route),field(1,:),set-var(txn.pool)
  http-request allow if is_plain

  acl is_beside_guard var(txn.route),field(2,:) -m sub G
  # HAProxy finds no path in a target such as admin/, but an application may
  acl has_valid_target url -i -m reg '^(/|[*]$|https?://[a-z0-9._:-]+(/|([?][^/]*)?$))'
  http-request lua.check_spellings if is_beside_guard has_valid_target
  http-request return status 400 content-type text/plain string "This path is ambiguous.\n" \
if is_beside_guard !{{ var(txn.checked_route) -m found }}
  http-request set-var(txn.route) var(txn.checked_route) if is_beside_guard
  http-request set-var(txn.backend) var(txn.route),field(1,:)
  http-request set-var(txn.flags) var(txn.route),field(2,:)

  acl is_logged var(txn.flags) -m sub L
  http-request set-var(txn.logged_client) var(txn.client) if is_logged
  http-response set-header Connection close if {{ str(yes),map(retired.map) -m found }} !{{ status 101 }}
  http-after-response set-header Connection close if {{ fe_conn ge {crowded} }} !is_proxied !{{ status lt 200 }}

  http-request set-var(txn.hsts) var(txn.backend),concat(:hsts),map(options.map),url_dec \
if {{ var(txn.flags) -m sub H }}
  http-after-response set-header Strict-Transport-Security %[var(txn.hsts)] if {{ var(txn.hsts) -m found }}
  http-response lua.edit_response if {{ var(txn.edits_response) -m found }}

  http-response set-var(txn.took) date(0,ms),sub(txn.began)
  acl is_slow var(txn.took) -m int ge {slow_milliseconds}
  http-response set-var(txn.weight) fe_req_rate,div({samples_per_second}),add(1) \
unless {{ status ge 500 }} || {{ var(txn.took) -m int ge {always_sampled_milliseconds} }} || is_logged
  http-response set-log-level silent if {{ rand,mod(txn.weight) gt 0 }}
  # these statuses describe the request, such as a scanner's
  http-response track-sc2 var(txn.backend) table {odd_table} if {{ status 501 505 }}
  http-response sc-inc-gpc(0,2) if {{ status 501 505 }}
  # an event stream is counted instead of timed, since HAProxy 2 tracks only three things for a request
  http-response set-var(txn.is_stream) int(1) if {{ res.fhdr(content-type) -i -m beg text/event-stream }}
  http-response set-var-fmt(txn.stream) %b/%s if {{ var(txn.is_stream) -m found }}
  http-response track-sc1 var(txn.stream) table {streams_table} if {{ var(txn.stream) -m found }}
  # a busy gateway times only a sample of its responses
  http-response allow if {{ rand(32) gt 0 }} {{ fe_req_rate ge 100 }}
  http-response track-sc1 var(txn.backend) table {timed_table} if {{ var(txn.took) -m int ge 0 }}
  http-response sc-inc-gpc0(1)
  http-response sc-inc-gpc1(1) if is_slow
  http-response sc-set-gpt0(1) sc_get_gpt0(1),add(txn.took)

  acl is_upgrade req.hdr(upgrade) -m found
  acl limits_body var(txn.flags) -m sub B
  acl compresses var(txn.flags) -m sub C
  acl is_chunked req.hdr(transfer-encoding) -m found
  # over HTTP/2, no header announces a body of unknown length
  http-request set-var(txn.counts) bool(1) if limits_body is_chunked \
|| limits_body {{ fc_http_major ge 2 }} !{{ req.hdr(content-length) -m found }} !is_upgrade
  acl counts var(txn.counts) -m found
  http-request del-header Upgrade if counts
  http-request set-var(txn.pool) var(txn.backend)
  http-request set-var(txn.pool) var(txn.backend),concat(:z),map(options.map) if compresses !is_upgrade
  http-request set-var(txn.pool) var(txn.backend),concat(:b),map(options.map,none) if counts
  http-request set-var(txn.pool) var(txn.backend),concat(:bz),map(options.map,none) if counts compresses
  use_backend %[var(txn.backend)]u if is_upgrade
  use_backend %[var(txn.pool)]

# never gets a request; HAProxy only keeps the maps that a rule names
backend notes from base
  timeout connect 1s
  timeout server 1s
  http-request deny if {{ src,map(notes.map) -m found }}

backend counted from base
  timeout connect 1s
  timeout server 1s
  stick-table type string len 16 size 1m store conn_cur,http_req_cnt

# for each route: the statuses 501 and 505, the requests of unlisted proxies, and those of them in a redirect loop
backend {odd_table} from base
  timeout connect 1s
  timeout server 1s
  stick-table type string len 16 size 1m store gpc(3)

# for each server: its open event streams
backend {streams_table} from base
  timeout connect 1s
  timeout server 1s
  stick-table type string len 160 size 1m expire 1m store conn_cur

# for each route: the timed responses, the slow ones among them, and the sum of their milliseconds
backend {timed_table} from base
  timeout connect 1s
  timeout server 1s
  stick-table type string len 16 size 1m store gpc0,gpc1,gpt0
""".replace("\\\n", "")

# The checks belong to the backend, so no spelling of a path reaches a service without them.
_BACKENDS = r"""
defaults route
  mode http
  balance roundrobin
  timeout connect 500ms
  timeout server 1h
  timeout tunnel 24d
  timeout check 500ms
  retries {retries}
  option redispatch 1
  option http-no-delay
  option srvtcpka
  # a silent task keeps its connections about as long as the swarm waits for its node
  srvtcpka-idle 3s
  srvtcpka-intvl 2s
  srvtcpka-cnt 7
  # runs as soon as there is a connection
  tcp-response content set-var(txn.has_reached_task) bool(1)

  acl has_no_task var(txn.pool),nbsrv eq 0
  http-request allow if {{ var(txn.route),field(2,:) -m str -- - }} !has_no_task

  acl is_restricted var(txn.flags) -m sub R
  http-request set-var(txn.client_hex) var(txn.client),hex if is_restricted
  http-request set-var(txn.client_size) var(txn.client_hex),length if is_restricted
  http-request return status 403 content-type text/plain string "Your address has no access.\n" if is_restricted \
!{{ var(txn.backend),concat(:,txn.client_size,:),concat(,txn.client_hex),map_beg(clients.map) -m found }}

  acl needs_login var(txn.flags) -m sub A
  http-request set-var(txn.user) http_auth_user if needs_login
  http-request set-var(txn.password) http_auth_pass if needs_login
  http-request set-var(txn.login) var(txn.route),field(4,:),concat(:,txn.user,:),concat(,txn.password),sha2(256),hex \
if needs_login
  http-request set-var(txn.lacks_login) bool(1) if needs_login \
!{{ var(txn.backend),concat(:,txn.login),map(logins.map) -m found }}

  acl has_steps var(txn.flags) -m sub S
  http-request set-var(txn.subnet) var(txn.client),ipmask(32,64) if has_steps
  http-request lua.run_steps if has_steps
  http-request return status 500 if has_steps !{{ var(txn.passed) -m found }}
  http-request auth realm restricted if {{ var(txn.lacks_login) -m found }}
  http-request use-service lua.refuse_body if {{ var(txn.is_too_large) -m found }}

  acl has_ignored var(txn.flags) -m sub I
  acl is_ignored var(txn.backend),concat(:,txn.path),map(ignored.map) -m found
  http-request return status 200 content-type text/plain string "The service sleeps.\n" \
if {{ var(txn.flags) -m sub Z }} is_ignored
  http-request track-sc0 var(txn.backend) table counted if has_ignored !is_ignored

  http-request set-var(txn.wait) var(txn.route),field(3,:) if has_no_task
  http-request set-var(txn.service) var(txn.route),field(4,:) if has_no_task
  http-request lua.wait if has_no_task
  http-request return status 503 content-type text/plain string "The service has no task that answers.\n" if has_no_task
""".replace("\\\n", "")


def _hop_rule(number: int) -> str:
    """Believe an entry of X-Forwarded-For, counted from the end, if all entries after it are trusted proxies."""
    after = "".join(f" {{ req.hdr_ip(x-forwarded-for,-{each}) -m found }}" for each in range(1, number))
    address = f"req.hdr_ip(x-forwarded-for,-{number})"
    return f"  http-request set-var(txn.client) {address} if is_proxied client_is_proxy{after}\n"


def connection_limit(memory_bytes: int) -> int:
    """Return how many clients the gateway of a host with so much memory serves at once. Further ones wait."""
    return min(max(round(memory_bytes // HOST_BYTES_PER_CONNECTION, -2), MIN_CONNECTIONS), MAX_CONNECTIONS)


def render_fixed_part(
    plain: Sequence[int], secure: Sequence[int], user_id: int, group_id: int, connections: int = MAX_CONNECTIONS
) -> str:
    """Return everything but the backends. `plain`, `secure`: the descriptors of the listeners."""
    head = _GLOBAL.format(
        connections=connections,
        keep_alive_seconds=KEEP_ALIVE_SECONDS,
        root=CHROOT_DIRECTORY,
        user_id=user_id,
        group_id=group_id,
        socket=ADMIN_SOCKET,
        script=SCRIPT_FILE,
    )
    frontend = _FRONTEND.format(
        plain=",".join(f"fd@{each}" for each in plain),
        secure=",".join(f"fd@{each}" for each in secure),
        certificates=CERTIFICATE_LIST,
        crowded=int(connections * CROWDED_SHARE),
        slow_milliseconds=SLOW_MILLISECONDS,
        samples_per_second=SAMPLES_PER_SECOND,
        always_sampled_milliseconds=ALWAYS_SAMPLED_MILLISECONDS,
        timed_table=TIMED_TABLE,
        odd_table=ODD_TABLE,
        access_line=_ACCESS_LINE + _MEASUREMENT,
        unanswered_line=_UNANSWERED_LINE + _MEASUREMENT,
        streams_table=STREAMS_TABLE,
        unanswered_label=UNANSWERED_LABEL,
        hops="".join(_hop_rule(number) for number in range(1, MAX_PROXY_HOPS + 1)),
    )
    return head + frontend + _BACKENDS.format(retries=RETRIES)
