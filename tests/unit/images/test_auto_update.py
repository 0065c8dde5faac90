"""Services that follow their tags, with the real plans of the leader and a registry on loopback."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from shoal.core.images import auto_update as rules
from shoal.core.images.auto_update import FOLLOWING, Following
from shoal.core.settings.service import AUTO_UPDATE, CANARY, TIME_ZONE
from shoal.core.status.auto_update import tag_findings
from shoal.core.status.survey import survey
from shoal.engine.images.registry.tag_lookup import TagLookup
from shoal.errors import InvalidArgument, NotFound
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.units import parse_time_ns
from shoal.model.base import replace
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.specs import ServiceSpec, UpdateConfig
from tests.doubles.registry import MemoryRegistry, Servers, open_images
from tests.doubles.releasing import ReleasingSwarm, container, labelled
from tests.doubles.swarm import SECOND, job_spec, service_spec

TAG = "registry.test/app:stable"
A, B, C = (f"sha256:{letter * 64}" for letter in "abc")


def spec_with(image: str = f"{TAG}@{A}", **labels: str) -> ServiceSpec:
    config = UpdateConfig(parallelism=1, failure_action="rollback")
    return replace(
        service_spec(replicas=2, image=image), labels={AUTO_UPDATE.label: "1h", **labels}, update_config=config
    )


def observe(swarm: ReleasingSwarm, state: Following | None = None) -> Following:
    return rules.observed(state, swarm.service("s-web"), swarm.view.revisions_of("s-web"))


def test_a_digest_that_was_rolled_back_is_no_news_whoever_deployed_it() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(spec_with())
    swarm.send(id_, lambda spec: rules.with_digest(spec, B))
    swarm.pass_seconds(1)
    assert rules.is_busy(swarm.service(id_))
    swarm.live(id_, 60, crashing=f"{TAG}@{B}")
    state, spec = observe(swarm), swarm.service(id_).spec
    assert observe(swarm, state) == state == Following(tag=TAG, refused=(B,))
    assert [rules.is_news(state, spec, digest) for digest in (A, B, C)] == [False, False, True]
    assert not rules.is_news(replace(state, same=(A, C)), spec, C)


def test_a_rollback_of_something_else_refuses_nothing() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(spec_with())
    swarm.send(id_, container(env=("A=1",)))
    swarm.pass_seconds(60)
    swarm.go_back(id_)
    assert observe(swarm, Following(tag=TAG, applied=A)) == Following(tag=TAG, applied=A)


def test_a_digest_that_somebody_replaced_does_not_come_back_even_if_no_leader_saw_the_rollback() -> None:
    swarm = ReleasingSwarm()
    swarm.launch(spec_with())
    assert observe(swarm, Following(tag=TAG, applied=B)) == Following(tag=TAG, refused=(B,))
    assert observe(swarm, Following(tag="other:1", refused=(C,), error="x")) == Following(tag=TAG, refused=(C,))


def test_a_waiting_canary_is_left_alone() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(spec_with(**{CANARY.label: "1"}))
    assert not rules.is_busy(swarm.service(id_))
    swarm.send(id_, lambda spec: rules.with_digest(spec, B))
    swarm.pass_seconds(600)
    assert rules.is_busy(swarm.service(id_))


def test_an_image_without_a_registry_follows_its_tag() -> None:
    swarm = ReleasingSwarm()

    def build(digest: str, at_ns: int) -> None:
        image = SharedImage(
            repository="docker.io/library/app", tag="latest", digest=digest, architecture="amd64", os="linux",
            tagged_at_ns=at_ns,
        )  # fmt: skip
        swarm.list_images("n1", image)

    def digest() -> str:
        return rules.own_digest(swarm.view, swarm.service(id_))

    build(A, 5)
    id_ = swarm.launch(spec_with("app"))
    assert rules.is_own(swarm.service(id_).spec)
    assert digest() == A
    build(B, swarm.now_ns)
    assert digest() == B
    swarm.send(id_, lambda spec: rules.with_digest(spec, B))
    swarm.pass_seconds(60)
    assert (swarm.images(id_), digest()) == ([f"app:latest@{B}"] * 2, B)


def test_looks_keep_their_interval_or_schedule_with_a_little_jitter() -> None:
    noon_ns = parse_time_ns("2026-01-01T12:30:00Z")

    def after(labels: dict[str, str], looked_at_ns: int, swarm_id: str = "one") -> int:
        state = Following(tag=TAG, looked_at_ns=looked_at_ns)
        return rules.next_check_ns(state, rules.parse_schedule(labels), swarm_id, max(noon_ns, looked_at_ns))

    hourly, nightly = {AUTO_UPDATE.label: "1h"}, {AUTO_UPDATE.label: "0 4 * * *", TIME_ZONE.label: "Europe/Berlin"}
    assert after(hourly, 0) == noon_ns
    first = after(hourly, noon_ns)
    assert 0 <= first - parse_time_ns("2026-01-01T13:00:00Z") < 60 * SECOND
    assert after(hourly, first) == first + 3600 * SECOND
    assert after(hourly, noon_ns, "two") != first
    first = after(nightly, noon_ns)
    assert 0 <= first - parse_time_ns("2026-01-02T03:00:00Z") < 60 * SECOND
    assert after(nightly, first) == first + 24 * 3600 * SECOND


def test_only_the_platforms_of_the_nodes_count(tmp_path: Path) -> None:
    async def run() -> None:
        registry = MemoryRegistry()

        def entry(architecture: str, layer: bytes) -> dict[str, object]:
            image = registry.image("app", layer, tag="part", architecture=architecture)
            return image | {"platform": {"architecture": architecture, "os": "linux"}}

        async with Servers() as servers, open_images(tmp_path) as images:
            address, lookup = await servers.serve(registry.answer), TagLookup(images.registries)

            async def publish(*entries: dict[str, object]) -> dict[str, str]:
                digest = registry.index("app", *entries)["digest"]
                servers.seen[address].clear()
                assert await lookup.digest(f"{address}/app:latest", "") == digest
                assert {each.method for each in servers.seen[address] if "manifests" in each.path} == {"HEAD"}
                return await lookup.manifests(f"{address}/app@{digest}", "", ["x86_64"])

            before = await publish(entry("amd64", b"1"), entry("arm64", b"1"))
            assert not rules.differs_for_nodes(before, await publish(entry("amd64", b"1"), entry("arm64", b"2")))
            assert rules.differs_for_nodes(before, await publish(entry("amd64", b"2")))
            with pytest.raises(InvalidArgument, match="missing for x86_64"):
                rules.differs_for_nodes(before, await publish(entry("arm64", b"2")))
            with pytest.raises(InvalidArgument, match="none of the nodes"):
                rules.differs_for_nodes({}, await lookup.manifests(f"{address}/app:part", "", ["x86_64"]))
            with pytest.raises(NotFound):
                await lookup.digest(f"{address}/app:gone", "")

    asyncio.run(run())


def test_a_registry_that_keeps_failing_is_an_alert() -> None:
    swarm = ReleasingSwarm()
    id_ = swarm.launch(spec_with())
    for failures, severity in ((1, "risk"), (3, "failure")):
        swarm.apply(FOLLOWING.put(swarm.view, id_, Following(tag=TAG, error="denied", failures=failures)))
        assert [each.severity for each in survey(swarm.view, swarm.now_ns)] == [severity]
        assert [each.text for each in tag_findings(swarm.view)] == [f"service web can't follow {TAG}: denied"]
    swarm.send(id_, labelled(**{AUTO_UPDATE.label: "never"}))
    assert not survey(swarm.view, swarm.now_ns)


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        *(
            (spec_with(**{AUTO_UPDATE.label: text}), "neither an interval")
            for text in ("", "1s", "true", "61 * * * *", "@x")
        ),
        (spec_with(f"app@{A}"), "named by its digest"),
        (spec_with(A), "named by its digest"),
        (spec_with(**{IMAGE_LABEL: f"{TAG}@{A}"}), "named by its digest"),
        (replace(job_spec(1), labels={AUTO_UPDATE.label: "1h"}), "would run this job"),
    ],
)
def test_what_could_never_work_is_refused(spec: ServiceSpec, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        ReleasingSwarm().launch(spec)


def test_updates_without_a_rollback_get_a_warning() -> None:
    assert not rules.following_warning(spec_with())
    assert not rules.following_warning(service_spec())
    assert "--update-failure-action rollback" in rules.following_warning(replace(spec_with(), update_config=None))
