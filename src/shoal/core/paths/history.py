"""Turns the probes of one path, and their answers, into the path's state. Pure.

A path gets one probe a second. When an answer is overdue it gets four, so that random loss isn't taken for silence.
For a link that drops out from second 10 to second 15:

    10.5  the first probe is lost             good
    13.0  seven more have got no answer       broken
    15.5  an answer arrives                   recovering, with one blip
    25.5  it has answered for ten seconds     good

Times are those of a monotonic clock.
"""

from __future__ import annotations

from shoal.model.base import Struct, replace
from shoal.model.status.paths import MeasuredPath, PathState

PROBE_SECONDS = 1.0
HURRIED_PROBE_SECONDS = 0.25
OVERDUE_SECONDS = 0.9
# counted from the first unanswered probe, which leaves half a second after the failure on average
BROKEN_AFTER_SECONDS = 2.5
# a daemon that was suspended has sent too few probes to judge
MIN_UNANSWERED_PROBES = 5
GOOD_AFTER_SECONDS = 10.0
MAX_PENDING_PROBES = 40
ROUND_TRIP_SAMPLES = 10

LOSS_SAMPLES, MIN_LOSS_SAMPLES = 120, 30
# 5 % in each direction lose about 12 of the samples, and 1 % about 2
LOSSY_FROM_LOST, LOSSY_UNTIL_LOST = 10, 4
ANSWERS_THAT_END_LOSS = 60

# From about 40 % in each direction, most connections stall. All probes count for this, but few of any single outage.
RECENT_PROBES, MAX_LOST_IN_A_ROW = 50, 6
USELESS_FROM_LOST, USELESS_UNTIL_LOST = 32, 20
ANSWERS_THAT_END_USELESS = 8

MAX_BLIP_SECONDS = 120.0
BLIPS_KEPT_SECONDS = 3600.0
FLAPPING_BLIPS, FLAPPING_SECONDS = 3, 600.0


class Probe(Struct):
    """`is_sample`: it counts for the loss. Hurried probes don't, since they are only sent after a loss."""

    sequence: int
    sent_at_seconds: float
    is_sample: bool


class PathHistory(Struct):
    """What has happened on one path.

    Attributes:
        pending: the probes since the last one that was answered.
        silent_since_seconds, unanswered: when the first probe after the last sign of life left, and how many have.
        samples: for the last probes, oldest first, whether they were answered.
        recent: the same with the hurried probes. `is_useless`: so many are lost that the path counts as broken.
    """

    state: PathState = PathState.GOOD
    has_answered: bool = False
    pending: tuple[Probe, ...] = ()
    silent_since_seconds: float = 0.0
    unanswered: int = 0
    recovering_since_seconds: float = 0.0
    round_trips_ms: tuple[float, ...] = ()
    samples: tuple[bool, ...] = ()
    is_lossy: bool = False
    recent: tuple[bool, ...] = ()
    is_useless: bool = False
    blip_ends_seconds: tuple[float, ...] = ()

    def is_overdue(self, now_seconds: float) -> bool:
        return self.unanswered > 0 and now_seconds - self.silent_since_seconds >= OVERDUE_SECONDS


def after_probe(history: PathHistory, probe: Probe) -> PathHistory:
    silent_since_seconds = history.silent_since_seconds if history.unanswered else probe.sent_at_seconds
    pending = (*history.pending, probe)[-MAX_PENDING_PROBES:]
    return replace(
        history, pending=pending, silent_since_seconds=silent_since_seconds, unanswered=history.unanswered + 1
    )


def after_answer(history: PathHistory, sequence: int, round_trip_ms: float, now_seconds: float) -> PathHistory:
    """Note the answer to a probe. The pending probes before it are lost."""
    sequences = [probe.sequence for probe in history.pending]
    if sequence not in sequences:
        return history
    position = sequences.index(sequence)
    samples = list(history.samples)
    # what an outage has swallowed is no random loss
    if history.has_answered and history.state != PathState.BROKEN:
        samples += [False for probe in history.pending[:position] if probe.is_sample]
    if history.pending[position].is_sample:
        samples.append(True)
    if all(samples[-ANSWERS_THAT_END_LOSS:]):
        samples = samples[-ANSWERS_THAT_END_LOSS:]
    samples = samples[-LOSS_SAMPLES:]
    threshold = LOSSY_UNTIL_LOST if history.is_lossy else LOSSY_FROM_LOST
    return replace(
        after_sign_of_life(_with_recent(history, lost_count=position), now_seconds),
        pending=history.pending[position + 1 :],
        round_trips_ms=(*history.round_trips_ms, round_trip_ms)[-ROUND_TRIP_SAMPLES:],
        samples=tuple(samples),
        is_lossy=samples.count(False) >= threshold,
    )


def _with_recent(history: PathHistory, lost_count: int) -> PathHistory:
    lost = [False] * min(lost_count, MAX_LOST_IN_A_ROW)
    recent = (*history.recent, *lost, True)[-RECENT_PROBES:]
    if all(recent[-ANSWERS_THAT_END_USELESS:]):
        recent = recent[-ANSWERS_THAT_END_USELESS:]
    threshold = USELESS_UNTIL_LOST if history.is_useless else USELESS_FROM_LOST
    return replace(history, recent=recent, is_useless=recent.count(False) >= threshold)


def after_sign_of_life(history: PathHistory, now_seconds: float) -> PathHistory:
    """Note that the other node has answered anything at all."""
    heard = replace(history, has_answered=True, unanswered=0)
    if history.state != PathState.BROKEN:
        return heard
    if not history.has_answered:
        # the other node has only just set up its end
        return replace(heard, state=PathState.GOOD, pending=())
    blip_ends = [end for end in history.blip_ends_seconds if now_seconds - end < BLIPS_KEPT_SECONDS]
    if now_seconds - history.silent_since_seconds <= MAX_BLIP_SECONDS:
        blip_ends.append(now_seconds)
    return replace(
        heard,
        state=PathState.RECOVERING,
        pending=(),
        recovering_since_seconds=now_seconds,
        blip_ends_seconds=tuple(blip_ends),
    )


def after_waiting(history: PathHistory, now_seconds: float) -> PathHistory:
    """Change the state if the path has been silent, or has answered, for long enough. Note all answers first."""
    silent_seconds = now_seconds - history.silent_since_seconds
    if history.unanswered >= MIN_UNANSWERED_PROBES and silent_seconds >= BROKEN_AFTER_SECONDS:
        return replace(history, state=PathState.BROKEN)
    answering_seconds = now_seconds - history.recovering_since_seconds
    if history.state == PathState.RECOVERING and answering_seconds >= GOOD_AFTER_SECONDS:
        return replace(history, state=PathState.GOOD)
    return history


def measured(path: MeasuredPath, history: PathHistory, now_seconds: float) -> MeasuredPath:
    """Return a path with the figures of its history."""
    blip_ages = [now_seconds - end for end in history.blip_ends_seconds]
    recent_blips = sum(age < FLAPPING_SECONDS for age in blip_ages)
    return replace(
        path,
        state=PathState.BROKEN if history.is_useless else history.state,
        round_trip_ms=min(history.round_trips_ms, default=path.round_trip_ms),
        loss_percent=_loss_percent(history),
        is_lossy=history.is_lossy,
        blips=sum(age < BLIPS_KEPT_SECONDS for age in blip_ages),
        is_flapping=recent_blips >= FLAPPING_BLIPS,
    )


def _loss_percent(history: PathHistory) -> int:
    if history.is_useless and len(history.pending) < MAX_PENDING_PROBES:
        return round(100 * history.recent.count(False) / len(history.recent))
    if history.state == PathState.BROKEN:
        return 100
    samples = history.samples
    if all(samples):
        return 0
    # the good time before the first loss would make a new fault look small
    since_first_loss = len(samples) - samples.index(False)
    return round(100 * samples.count(False) / max(since_first_loss, MIN_LOSS_SAMPLES))
