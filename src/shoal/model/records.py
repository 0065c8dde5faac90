"""State that a feature keeps for itself in the store, such as a certificate or the progress of a move.

The store holds it as bytes, so managers keep and replicate records of topics that they don't know: a later version can
add one without a new feature level. Records are as private as secrets. They cause no events, and the API has no list.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Generic, Protocol, TypeVar, cast

import msgspec

from shoal.model.actions import Action, Create, Remove, Replace
from shoal.model.base import Struct
from shoal.model.objects import Record

Value = TypeVar("Value", bound=Struct)


# A node's report on its volumes is such a record, and most decisions about data read it.
LARGE_BYTES, DECODED_RECORDS = 4096, 16


@lru_cache(maxsize=DECODED_RECORDS)
def _decoded(data: bytes, decode: Callable[[bytes], object]) -> object:
    return decode(data)


class RecordView(Protocol):
    """Read access to the records of one state of the swarm."""

    def record(self, record_id: str) -> Record | None:
        """Return a record by its id."""

    def records(self, topic: str) -> tuple[Record, ...]:
        """Return the records of a topic."""


class RecordKind(Generic[Value]):
    """The records of one topic: values of one type, each under a key."""

    def __init__(self, topic: str, value_type: type[Value]) -> None:
        self.topic = topic
        self._value_type = value_type

    def get(self, view: RecordView, key: str) -> Value | None:
        record = view.record(self._id(key))
        return None if record is None else self.decode(record)

    def all(self, view: RecordView) -> dict[str, Value]:
        """Return the values by their keys."""
        return {self.key_of(record): self.decode(record) for record in view.records(self.topic)}

    def keys_mentioning(self, view: RecordView, text: str) -> list[str]:
        """Return the keys of the values that may have this string in a field, without the cost of decoding all."""
        encoded = msgspec.msgpack.encode(text)
        return [self.key_of(record) for record in view.records(self.topic) if encoded in record.data]

    def created_at_ns(self, view: RecordView, key: str) -> int:
        """Return when a record was first written; 0 if there is none."""
        record = view.record(self._id(key))
        return 0 if record is None else record.meta.created_at_ns

    def updated_at_ns(self, view: RecordView, key: str) -> int:
        """Return when a record was last written; 0 if there is none."""
        record = view.record(self._id(key))
        return 0 if record is None else record.meta.updated_at_ns

    def version(self, view: RecordView, key: str) -> int:
        """Return a number that every write of a record raises; 0 if there is none."""
        record = view.record(self._id(key))
        return 0 if record is None else record.meta.version

    def put(self, view: RecordView, key: str, value: Value) -> Action:
        """Return the action that stores a value. It fails if the record has changed since `view`."""
        created, before = self.create(key, value), view.record(self._id(key))
        return created if before is None else Replace(object=created.object, expected_version=before.meta.version)

    def create(self, key: str, value: Value) -> Create:
        """Return the action that stores the first value of a key."""
        return Create(object=Record(id=self._id(key), topic=self.topic, data=msgspec.msgpack.encode(value)))

    def remove(self, view: RecordView, key: str) -> Action:
        """Return the action that removes a record, if there is one. It fails if the record has changed since `view`."""
        before = view.record(self._id(key))
        return Remove(kind="record", id=self._id(key), expected_version=before.meta.version if before else None)

    def key_of(self, record: Record) -> str:
        return record.id[len(self.topic) + 1 :]

    def decode(self, record: Record) -> Value:
        if len(record.data) >= LARGE_BYTES:
            return cast("Value", _decoded(record.data, self._decode))
        return self._decode(record.data)

    def _decode(self, data: bytes) -> Value:
        return msgspec.msgpack.decode(data, type=self._value_type)

    def _id(self, key: str) -> str:
        return f"{self.topic}/{key}"
