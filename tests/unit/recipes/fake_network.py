"""What the recipe reaches over HTTP, in memory: its bucket, etcd, Patroni and the other members."""

from __future__ import annotations

import base64
import json
from datetime import UTC, datetime
from email.utils import formatdate
from types import SimpleNamespace
from urllib.parse import parse_qsl, unquote

from shoal.recipes.postgres.peers import CONTROL_PORT, ETCD_PORT, PATRONI_PORT


class Clock:
    """Stands in for the module `time`. `meanwhile` is called in each pause."""

    def __init__(self):
        self.now, self.meanwhile = 1_800_000_000.0, lambda: None
        self.time = self.monotonic = lambda: self.now
        self.sleep = self.advance
        self._calls = 0

    def advance(self, seconds):
        self._calls += 1
        assert self._calls < 5000, "a wait never ends"
        self.now += seconds
        self.meanwhile()


class FakeBucket:
    """`objects`: the content of each key below `postgres/`, and when it was written. `refusal`: its only answer."""

    def __init__(self, clock):
        self.objects, self.refusal, self._clock = {}, None, clock
        self.next_answers, self.page_keys, self.listed_count = [], 3, 0

    def put(self, key, content=b""):
        self.objects[key] = content, self._clock.now

    def lose(self, part):
        self.objects = {key: each for key, each in self.objects.items() if part not in key}

    def answer(self, method, target, body):
        if self.next_answers:
            if isinstance(answer := self.next_answers.pop(0), Exception):
                raise answer
            return answer
        if self.refusal:
            return self.refusal
        path, _, query = target.partition("?")
        if path == "/bucket":
            return 200, self._page(dict(parse_qsl(query))).encode()
        key = unquote(path).removeprefix("/bucket/postgres/")
        if method == "PUT":
            self.put(key, body)
        elif method == "DELETE":
            self.objects.pop(key, None)
            return 204, b""
        return (200, self.objects[key][0]) if key in self.objects else (404, b"<Code>NoSuchKey</Code>")

    def _page(self, query):
        after = query.get("continuation-token") or query.get("start-after", "").removeprefix("postgres/")
        keys = sorted(
            key for key in self.objects if f"postgres/{key}".startswith(query.get("prefix", "none")) and key > after
        )
        parts = []
        self.listed_count += len(keys[: self.page_keys])
        for key in keys[: self.page_keys]:
            written = datetime.fromtimestamp(int(self.objects[key][1]), UTC).isoformat()
            parts.append(f"<Contents><Key>postgres/{key}</Key><LastModified>{written}</LastModified></Contents>")
        if len(keys) > self.page_keys:
            parts.append(f"<IsTruncated>true</IsTruncated><NextContinuationToken>{key}</NextContinuationToken>")
        return f"<ListBucketResult>{''.join(parts)}</ListBucketResult>"


class FakeEtcd:
    def __init__(self):
        self.values, self._revisions = {}, {}

    def put(self, key, value):
        self.values[key], self._revisions[key] = value, max(self._revisions.values(), default=0) + 1

    def answer(self, path, request):
        asked = request if path.endswith("/range") else request["compare"][0]
        key = base64.b64decode(asked["key"]).decode()
        revision = self._revisions[key] if key in self.values else 0
        if path.endswith("/range") and revision:
            return {"kvs": [{"value": base64.b64encode(self.values[key].encode()).decode(), "mod_revision": revision}]}
        if asked.get("mod_revision") == revision:
            if put := request["success"][0].get("request_put"):
                self.put(key, base64.b64decode(put["value"]).decode())
            else:
                del self.values[key]
        return {}


class FakeNetwork:
    """`members`: answer by host name. `passing`: Patroni's checks. `orders`: to Patroni. `away`: parts of names."""

    def __init__(self, clock):
        self.bucket, self.etcd, self._clock = FakeBucket(clock), FakeEtcd(), clock
        self.members, self.passing, self.orders, self.away = {}, {"readiness", "primary"}, [], set()

    def connect(self, host, port, **_):
        response = SimpleNamespace(reason="", getheader={"Date": formatdate(self._clock.now, usegmt=True)}.get)

        def request(method, path, body, _headers):
            if any(part in host for part in self.away):
                raise ConnectionRefusedError("refused")
            response.status, content = self._answer(host, port, method, path, body)
            response.read = lambda: content

        return SimpleNamespace(request=request, getresponse=lambda: response, close=lambda: None)

    def _answer(self, host, port, method, path, body):
        if host.startswith("s3.") and port == 443:
            return self.bucket.answer(method, path, body)
        if (port, method) == (ETCD_PORT, "POST"):
            return 200, json.dumps(self.etcd.answer(path, json.loads(body))).encode()
        if (port, method) == (PATRONI_PORT, "POST"):
            self.orders.append((host, path, json.loads(body)))
            return 200, b""
        if port == PATRONI_PORT:
            return (200 if path[1:] in self.passing else 503), b""
        if port == CONTROL_PORT and host in self.members:
            return self.members[host](body)
        raise ConnectionRefusedError("refused")
