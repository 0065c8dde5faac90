"""Decides when to check the tag of a service with `shoal.update.auto`, and whether to update it. Pure."""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Mapping

from shoal.core.images.shared import digest_of, images_of
from shoal.core.images.tags import find_images
from shoal.core.orchestrate.phase import is_halted, is_rollback, is_under_way
from shoal.core.services import cron
from shoal.core.services.data_sources import runs_once
from shoal.core.services.defaults import update_config
from shoal.core.settings.service import AUTO_UPDATE
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.language.image_reference import Reference, has_registry, parse_reference
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.units import SECOND_NS, parse_duration_ns
from shoal.model.base import Struct, replace
from shoal.model.objects import Revision, Service
from shoal.model.records import RecordKind
from shoal.model.specs import ServiceSpec

MIN_INTERVAL_SECONDS = 5
# Swarms with the same schedule don't all ask a registry in the same second.
MAX_JITTER_NS = 60 * SECOND_NS
MAX_DIGESTS_REFUSED = 100


class Following(Struct):
    """What is known about a service's tag.

    Attributes:
        tag: the name that the other fields are about.
        looked_at_ns: the wall clock time of the last check; 0: none yet.
        applied: the digest to which the service was last updated automatically.
        refused: digests that the service has rolled back from. They are never tried again.
        same: a pair of digests that differ only for platforms that no node has: the service's, and the tag's.
        error, failures: why the last check failed, and how many in a row have.
    """

    tag: str
    looked_at_ns: int = 0
    applied: str = ""
    refused: tuple[str, ...] = ()
    same: tuple[str, ...] = ()
    error: str = ""
    failures: int = 0


# by service id
FOLLOWING = RecordKind("following", Following)


def parse_schedule(labels: Mapping[str, str]) -> cron.CronSettings | None:
    """Return when to ask; None if the service doesn't follow its tag. Raises InvalidArgument."""
    text = AUTO_UPDATE.of(labels)
    if text == "never":
        return None
    schedule = text if text.startswith("@") or " " in text else f"{cron.EVERY}{text}"
    try:
        settings = cron.parse_schedule(schedule, labels, AUTO_UPDATE.subject)
        every = schedule.partition(cron.EVERY)[2].strip()
        is_valid = not every or parse_duration_ns(every) >= MIN_INTERVAL_SECONDS * SECOND_NS
    except cron.UnknownZone:
        raise
    except (InvalidArgument, ValueError):
        is_valid = False
    if not is_valid:
        raise AUTO_UPDATE.refusal(
            f'"{text}" is neither an interval of at least {MIN_INTERVAL_SECONDS}s, '
            'such as 1h, nor a schedule, such as "0 4 * * *"'
        )
    return settings


def check_following(spec: ServiceSpec) -> None:
    """Refuse a spec that could never follow a tag. Raises InvalidArgument."""
    if parse_schedule(spec.labels) is None:
        return
    if runs_once(spec):
        raise AUTO_UPDATE.refusal("an update would run this job or one-off service again: remove the label")
    image = _image(spec)
    if image.startswith("sha256:") or not reference_of(spec).tag or "@" in spec.labels.get(IMAGE_LABEL, ""):
        raise AUTO_UPDATE.refusal(f"image {image} is named by its digest: name a tag, or remove the label")


def following_warning(spec: ServiceSpec) -> str:
    """Return a warning if a bad image that arrives by itself would stay."""
    if AUTO_UPDATE.of(spec.labels) == "never" or update_config(spec, rollback=False).failure_action == "rollback":
        return ""
    return f"with {AUTO_UPDATE}, nobody watches the updates: consider --update-failure-action rollback"


def _image(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec
    assert container is not None, "stored services have containers"
    return container.image


def reference_of(spec: ServiceSpec) -> Reference:
    """Return a spec's image; the digest is empty if its tasks take whatever the tag means when they start."""
    reference = parse_reference(_image(spec))
    return reference if reference.digest else reference.with_default_tag()


def tag_of(spec: ServiceSpec) -> str:
    return replace(reference_of(spec), digest="").familiar


def digest_in(spec: ServiceSpec) -> str:
    """Return the digest that a spec's tasks run; empty if it isn't fixed."""
    chosen = images_of(spec)
    return reference_of(spec).digest or (chosen[0].digest if len(chosen) == 1 else "")


def with_digest(spec: ServiceSpec, digest: str) -> ServiceSpec:
    container = spec.task_template.container_spec
    assert container is not None, "stored services have containers"
    changed = replace(container, image=f"{tag_of(spec)}@{digest}")
    return replace(spec, task_template=replace(spec.task_template, container_spec=changed))


def is_own(spec: ServiceSpec) -> bool:
    """Whether nodes have the image, and no registry."""
    return bool(images_of(spec)) and not has_registry(_image(spec))


def observed(state: Following | None, service: Service, revisions: Iterable[Revision]) -> Following:
    """Return the state with the digests that the service has rolled back from, whoever deployed or undid them."""
    tag, current = tag_of(service.spec), digest_in(service.spec)
    if state is None or state.tag != tag:
        state = Following(tag=tag, refused=state.refused if state is not None else ())
    left = [state.applied]
    if is_rollback(service):
        earlier = [each for each in revisions if each.spec_version < service.spec_version]
        left += [digest_in(each.spec) for each in earlier[-1:]]
    refused = (*state.refused, *(each for each in dict.fromkeys(left) if each not in ("", current, *state.refused)))
    applied = state.applied if state.applied == current else ""
    return replace(state, applied=applied, refused=refused[-MAX_DIGESTS_REFUSED:])


def is_busy(service: Service) -> bool:
    """Whether a release is under way, paused or waiting for promotion, so that no other must begin by itself."""
    return is_under_way(service) or is_halted(service) or bool(service.payloads_due_ns)


def next_check_ns(state: Following, schedule: cron.CronSettings, swarm_id: str, now_ns: int) -> int | None:
    """Return when the next check is due; None: never. The time is the same for services with one tag and schedule."""
    if not state.looked_at_ns:
        return now_ns
    every = schedule.schedule.partition(cron.EVERY)[2].strip()
    period_ns = parse_duration_ns(every) if every else MAX_JITTER_NS * 10
    jitter_ns = min(MAX_JITTER_NS, period_ns // 10) * (zlib.crc32(f"{swarm_id} {state.tag}".encode()) % 1000) // 1000
    # a clock that was set back must not put the next check off for as long
    since_ns = min(state.looked_at_ns, now_ns) - jitter_ns
    if every:
        return since_ns - since_ns % period_ns + period_ns + jitter_ns
    due_ns = cron.due_runs(schedule, since_ns, since_ns).next_ns
    return due_ns and due_ns + jitter_ns


def own_digest(view: SwarmView, service: Service) -> str:
    """Return the digest that a service's tag has in the swarm; the service's own if that tag has no image."""
    found = find_images(view, tag_of(service.spec))
    is_other = {each.digest for each in found} != {each.digest for each in images_of(service.spec)}
    return digest_of(found) if found and is_other else digest_in(service.spec)


def is_news(state: Following, spec: ServiceSpec, digest: str) -> bool:
    """Whether the tag's digest may call for an update."""
    return digest not in (digest_in(spec), *state.refused) and state.same != (digest_in(spec), digest)


def differs_for_nodes(before: Mapping[str, str], after: Mapping[str, str]) -> bool:
    """Compare the manifests that two digests have for the nodes' platforms; `before` is empty if it is unknown.

    Raises:
        InvalidArgument: some nodes could no longer run the service.
    """
    if lost := sorted(before.keys() - after.keys()):
        raise InvalidArgument(f"the tag's new image is missing for {', '.join(lost)}")
    if not after:
        raise InvalidArgument("the tag's new image runs on none of the nodes")
    return before != after
