from __future__ import annotations

import asyncio
import base64
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest
from structlog.testing import capture_logs

from shoal.agent import images as images_module
from shoal.agent.images import ImageSource
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.engine.protocol import PullProgress, RegistryCredentials
from shoal.errors import Forbidden, NotFound, ShoalError
from shoal.lib.clock import ManualClock
from shoal.lib.ids import Ids
from shoal.model.base import replace
from shoal.model.containers.spec import PullOptions
from tests.doubles.fake_engine import FakeEngine
from tests.doubles.releasing import container
from tests.unit.agent.bench import revision
from tests.unit.images.test_logins import login


class Registry:
    """A registry that counts requests and answers as configured."""

    def __init__(self, engine: FakeEngine) -> None:
        self.engine = engine
        self.asked: list[str] = []
        self.error: Exception | None = None
        # if `silent`, it answers when `answer` is set, and the pull ends when `finish` is set
        self.silent = False
        self.brings = "busybox:latest"
        self.was_asked, self.answer, self.has_answered, self.finish = (asyncio.Event() for _ in range(4))
        engine.images.pull = self.pull  # type: ignore[method-assign,assignment]

    async def pull(self, reference: str, credentials: RegistryCredentials | None = None) -> AsyncIterator[PullProgress]:
        self.asked.append(reference)
        self.credentials = credentials
        self.was_asked.set()
        if self.silent:
            await self.answer.wait()
            yield PullProgress(status="Pulling")
            self.has_answered.set()
            await self.finish.wait()
        if self.error is not None:
            raise self.error
        await self.engine.images.tag(self.brings, reference)
        yield PullProgress(status="done")


async def nothing() -> AsyncIterator[bytes]:
    yield b""


def run(body: Callable[[FakeEngine, Registry], Awaitable[None]]) -> None:
    async def main() -> None:
        engine = FakeEngine(ManualClock(), Ids())
        await body(engine, Registry(engine))

    asyncio.run(main())


def test_tasks_of_a_revision_share_a_pull() -> None:
    async def body(engine: FakeEngine, registry: Registry) -> None:
        source = ImageSource(engine, prefer_local=False)
        found = await asyncio.gather(*(source.find(revision(image="new")) for _ in range(5)))
        assert len(set(found)) == 1
        assert registry.asked == ["new"]
        await source.find(revision(version=2, image="new"))
        assert registry.asked == ["new", "new"], "another revision asks again"

    run(body)


def test_revisions_share_a_pull_until_the_registry_answers() -> None:
    async def body(engine: FakeEngine, registry: Registry) -> None:
        registry.silent = True
        source = ImageSource(engine, prefer_local=False)
        finds = [asyncio.create_task(source.find(revision(version=number, image="busybox"))) for number in range(3)]
        await registry.was_asked.wait()
        await asyncio.sleep(0)
        registry.answer.set()
        await registry.has_answered.wait()
        # the name may refer to another image by now
        registry.silent = False
        await source.find(revision(version=3, image="busybox"))
        assert registry.asked == ["busybox", "busybox"]
        registry.finish.set()
        assert len(set(await asyncio.gather(*finds))) == 1
        assert registry.asked == ["busybox", "busybox"]

    run(body)


def test_started_pull_has_no_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(images_module, "FIRST_RESPONSE_SECONDS", 0.05)

    async def body(engine: FakeEngine, registry: Registry) -> None:
        registry.silent = True
        registry.answer.set()
        name = "busybox:latest"
        old = engine.images.get(name).id
        newer = await engine.images.import_root(nothing(), "newer")
        registry.brings = "newer"
        find = asyncio.create_task(ImageSource(engine, prefer_local=False).find(revision(image=name)))
        await registry.has_answered.wait()
        loop = asyncio.get_running_loop()
        limit_is_over = asyncio.Event()
        loop.call_later(0.1, limit_is_over.set)
        await limit_is_over.wait()
        registry.finish.set()
        assert await find == newer.id != old

    run(body)


def test_failing_registry_falls_back_to_the_local_image() -> None:
    async def body(engine: FakeEngine, registry: Registry) -> None:
        registry.error = ShoalError("connection refused")
        source = ImageSource(engine, prefer_local=False)
        assert await source.find(revision(image="busybox")) == engine.images.get("busybox").id
        with pytest.raises(NotFound, match=r"^pull nosuch: connection refused"):
            await source.find(revision(image="nosuch"))
        registry.error = Forbidden("denied")
        with pytest.raises(NotFound, match=r"^pull nosuch: denied"):
            await source.find(revision(version=2, image="nosuch"))
        registry.error = NotFound("manifest unknown")
        with pytest.raises(NotFound, match="No such image: nosuch"):
            await source.find(revision(version=3, image="nosuch"))
        registry.error = None
        assert await source.find(revision(version=3, image="nosuch")), "what failed without an image is tried again"

    run(body)


def test_silent_registry_times_out_and_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(images_module, "FIRST_RESPONSE_SECONDS", 0.01)

    async def body(engine: FakeEngine, registry: Registry) -> None:
        registry.silent = True
        source = ImageSource(engine, prefer_local=False)
        with capture_logs() as told:
            assert await source.find(revision(image="busybox")) == engine.images.get("busybox").id
            assert await source.find(revision(image="busybox")) == engine.images.get("busybox").id
        assert registry.asked == ["busybox"], "asked once a revision"
        (line,) = told
        assert (line["log_level"], line["image"]) == ("warning", "busybox")
        assert "did not answer within 0.01 seconds" in line["reason"]
        assert "local image" in line["used_instead"]

    run(body)


def test_failed_registry_is_retried_later(monkeypatch: pytest.MonkeyPatch) -> None:
    async def body(engine: FakeEngine, registry: Registry) -> None:
        name = "busybox:latest"
        newer = await engine.images.import_root(nothing(), "newer")
        registry.error, registry.brings = ShoalError("connection refused"), "newer"
        source = ImageSource(engine, prefer_local=False)
        old = await source.find(revision(image=name))
        registry.error = None
        assert await source.find(revision(image=name)) == old, "a task that fails all the time does not keep asking"
        monkeypatch.setattr(images_module, "RECHECK_SECONDS", 0.0)
        registry.error = ShoalError("connection refused")
        assert await source.find(revision(version=2, image=name)) == old
        registry.error = None
        assert await source.find(revision(version=2, image=name)) == newer.id
        assert await source.find(revision(version=2, image=name)) == newer.id
        assert registry.asked == [name] * 3

    run(body)


def test_preferred_or_pinned_local_images_are_not_pulled() -> None:
    async def body(engine: FakeEngine, registry: Registry) -> None:
        image = engine.images.get("busybox").id
        assert await ImageSource(engine, prefer_local=True).find(revision(image="busybox")) == image
        assert await ImageSource(engine, prefer_local=False).find(revision(image=image)) == image
        assert registry.asked == []

    run(body)


def test_credentials_are_decoded() -> None:
    header = base64.urlsafe_b64encode(b'{"username":"u","password":"p"}').rstrip(b"=").decode()
    assert decode_credentials(header) == RegistryCredentials(username="u", password="p", identity_token="")
    for nothing in ("", "e30=", "bnVsbA==", base64.b64encode(b'{"serveraddress":"r"}').decode()):
        assert decode_credentials(nothing) is None
    for broken in ("{}", "placeholder", "not base 64!", "é", base64.b64encode(b"[]").decode()):
        assert decode_credentials(broken) is None


@pytest.mark.parametrize("host", ["ours.test", "other.test"])
def test_a_stored_login_goes_only_to_the_registry_that_it_names(host: str) -> None:
    async def body(engine: FakeEngine, registry: Registry) -> None:
        stored, options = revision(image=f"{host}/app"), PullOptions(registry_auth=login(serveraddress="ours.test"))
        stored = replace(stored, spec=container(pull_options=options)(stored.spec))
        await ImageSource(engine, prefer_local=False).find(stored)
        assert (registry.credentials is not None) == (host == "ours.test")

    run(body)
