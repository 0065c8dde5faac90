"""Records of features, and the feature level that they need."""

from __future__ import annotations

import asyncio

import pytest

from shoal.errors import OutOfSequence
from shoal.lib.clock import SystemClock
from shoal.model.base import Struct
from shoal.model.records import RecordKind
from shoal.store.store import Store
from tests.doubles.consensus import make_store


class Note(Struct):
    text: str


NOTES = RecordKind("note", Note)
OTHERS = RecordKind("other", Note)


def test_records_are_kept_by_topic_and_survive_a_snapshot() -> None:
    async def scenario() -> None:
        store = make_store()
        await store.update(
            lambda view: [NOTES.put(view, "a/b", Note(text="1")), OTHERS.put(view, "a/b", Note(text="x"))]
        )
        await store.update(lambda view: [NOTES.put(view, "a/b", Note(text="2"))])
        restored = Store(SystemClock())
        restored.restore(store.snapshot())
        assert NOTES.all(restored.view) == {"a/b": Note(text="2")}
        await store.update(lambda view: [NOTES.remove(view, "a/b"), NOTES.remove(view, "missing")])
        assert (NOTES.get(store.view, "a/b"), OTHERS.get(store.view, "a/b")) == (None, Note(text="x"))

    asyncio.run(scenario())


def test_a_write_fails_if_another_came_first() -> None:
    async def scenario() -> None:
        store = make_store()
        for _write in ("creates", "replaces"):
            late = NOTES.put(store.view, "a", Note(text="late"))
            await store.update(lambda view: [NOTES.put(view, "a", Note(text="first"))])
            with pytest.raises(OutOfSequence):
                await store.update(lambda _view, late=late: [late])

    asyncio.run(scenario())
