"""Answers a container's queries from its own networks, or says that a name server must be asked. Pure.

Names are looked up in Docker's order: the whole name on each of the container's networks in turn, then `a.b.c` as `a.b`
on a network called `c`, then as `a` on `b.c`. A known name is never forwarded, whichever type of record is asked for.

Stacks may share a network and use the same names on it. So a task of a stack gets the services of its own stack first,
and its stack's own networks are searched before others. Docker goes by the names of the networks instead.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Mapping, Sequence

from shoal.network.names import codec
from shoal.network.names.codec import Question, Refusal
from shoal.network.names.table import Addresses, NetworkTable, fold

# short, as names change; not 0, which some resolvers take to mean that the answer must not be used
TTL_SECONDS = 2
MAX_CACHED = 512
MAX_CACHED_QUERY_BYTES = 512
# answers rotate through the addresses of a name; with more than that, not every address gets to be first
MAX_ROTATIONS = 32
_IPV4_REVERSE, _IPV6_REVERSE = b".in-addr.arpa", b".ip6.arpa"


class ForwardQuery:
    """No network of the container knows the name: ask a name server."""

    __slots__ = ("question",)

    def __init__(self, question: Question) -> None:
        """Take the parsed question."""
        self.question = question


class _CachedAnswers:
    """The answers to one query without the message id, which are sent in rotation."""

    __slots__ = ("_answers", "_turn")

    def __init__(self, answers: Sequence[bytes]) -> None:
        self._answers = answers
        self._turn = 0

    def next(self) -> bytes:
        self._turn = (self._turn + 1) % len(self._answers)
        return self._answers[self._turn]


class Answers:
    """The answers for one container.

    Args:
        network_ids: its networks, in order.
        tables: all tables of the node. Networks without one yet have no names.
        task_id: the container's task, by which the tables know its stack.
        links: names that only this container knows, each with the name that it stands for.
    """

    def __init__(
        self,
        network_ids: Sequence[str],
        tables: Mapping[str, NetworkTable],
        task_id: str = "",
        links: Iterable[tuple[str, str]] = (),
    ) -> None:
        self.network_ids = network_ids
        self._task_id = task_id
        self._links = {fold(alias): fold(name) for alias, name in links}
        self._tables = tables
        self._cache: dict[bytes, _CachedAnswers] = {}
        self._stream_cache: dict[bytes, _CachedAnswers] = {}

    def forget(self) -> None:
        """Clear the cache, because a table has changed."""
        self._cache.clear()
        self._stream_cache.clear()

    def answer(self, query: bytes, is_stream: bool = False) -> bytes | ForwardQuery | None:
        """Return the answer to a query, or a ForwardQuery. None if the query deserves no answer."""
        cache = self._stream_cache if is_stream else self._cache
        ready = cache.get(query[2:])
        if ready is not None:
            return query[:2] + ready.next()
        question = codec.parse(query)
        if question is None:
            return None
        if isinstance(question, Refusal):
            return codec.refuse(query, question.code)
        orders = self._find(question)
        if orders is None:
            return ForwardQuery(question)
        code, lists = orders
        max_bytes = codec.MAX_TCP_BYTES if is_stream else question.udp_bytes
        ready = _CachedAnswers([codec.respond(query, question, code, records, max_bytes)[2:] for records in lists])
        if len(query) <= MAX_CACHED_QUERY_BYTES:
            if len(cache) >= MAX_CACHED:
                cache.clear()
            cache[query[2:]] = ready
        return query[:2] + ready.next()

    def _find(self, question: Question) -> tuple[int, list[Sequence[bytes]]] | None:
        """Return the response code and the records, in each order to send them. None if no network has the name."""
        if question.class_ != codec.INTERNET:
            return None
        name, kind = question.name, question.kind
        address = _reversed_address(name)
        if address is not None:
            return self._find_reverse(address, kind)
        found = self._find_name(self._links.get(name, name))
        if found is None:
            return None
        records: list[bytes] = []
        if kind in (codec.A, codec.ANY):
            records += _records(codec.A, found.ipv4)
        if kind in (codec.AAAA, codec.ANY):
            records += _records(codec.AAAA, found.ipv6)
        count = len(records)
        firsts = (
            range(count) if count <= MAX_ROTATIONS else (count * turn // MAX_ROTATIONS for turn in range(MAX_ROTATIONS))
        )
        lists: list[Sequence[bytes]] = [records[first:] + records[:first] for first in firsts]
        return codec.NO_ERROR, lists or [()]

    def _networks(self) -> Iterable[NetworkTable]:
        for network_id in self.network_ids:
            table = self._tables.get(network_id)
            if table is not None:
                yield table

    def _find_name(self, name: bytes) -> Addresses | None:
        tables = list(self._networks())
        stack = next(filter(None, (table.stack_of(self._task_id) for table in tables)), "")
        if stack:
            # the sort is stable, so otherwise the networks keep their order
            tables.sort(key=lambda table: table.overlay.stack != stack)
        found = self._find_in(tables, name, stack)
        dot = name.rfind(b".")
        while found is None and dot > 0:
            found = self._find_in([table for table in tables if table.name == name[dot + 1 :]], name[:dot], stack)
            dot = name.rfind(b".", 0, dot)
        return found

    def _find_in(self, tables: Sequence[NetworkTable], name: bytes, stack: str) -> Addresses | None:
        own = (table.find_own(name, self._task_id) for table in tables)
        return next(filter(None, own), None) or _find_among_all(tables, name, stack)

    def _find_reverse(self, address: bytes, kind: int) -> tuple[int, list[Sequence[bytes]]] | None:
        covered = False
        for table in self._networks():
            name = table.name_of(address)
            target = codec.encode_name(name) if name is not None else None
            if target is not None:
                wanted = kind in (codec.PTR, codec.ANY)
                return codec.NO_ERROR, [[codec.record(codec.PTR, TTL_SECONDS, target)] if wanted else ()]
            covered = covered or table.covers(address)
        return (codec.NO_SUCH_NAME, [()]) if covered else None


def _find_among_all(tables: Sequence[NetworkTable], name: bytes, stack: str) -> Addresses | None:
    """Look a name up in the container's own stack, then anywhere. In each, tasks that don't serve yet come last."""
    for scope in (stack, "") if stack else ("",):
        for is_early in (False, True):
            for table in tables:
                found = table.find_in_stack(name, scope, is_early) if scope else table.find(name, is_early)
                if found is not None:
                    return found
    return None


def _records(kind: int, addresses: Iterable[bytes]) -> list[bytes]:
    return [codec.record(kind, TTL_SECONDS, address) for address in addresses]


def _reversed_address(name: bytes) -> bytes | None:
    """Return the address in a name under in-addr.arpa or ip6.arpa, None for other names."""
    try:
        if name.endswith(_IPV4_REVERSE):
            octets = name[: -len(_IPV4_REVERSE)].decode("ascii").split(".")
            return ipaddress.IPv4Address(".".join(reversed(octets))).packed
        if name.endswith(_IPV6_REVERSE):
            digits = name[: -len(_IPV6_REVERSE)].decode("ascii").split(".")
            if len(digits) == 32 and all(len(digit) == 1 for digit in digits):
                return bytes.fromhex("".join(reversed(digits)))
    except ValueError:
        pass
    return None
