"""Remembers which values a stack has had, and from where each was set.

Ann rotates a key, so the ledger has `old (Ann), new (Ann)`. If Bob's clone then sends `old`, that is an earlier value,
and the live one was set elsewhere. A rollback to `old` makes the ledger forget `new`, which may then be deployed again.
"""

from __future__ import annotations

import hmac
from collections import Counter
from collections.abc import Collection, Mapping
from typing import NamedTuple

from shoal.core.effects.release import FILES, VARIABLE, Release, ValueKey
from shoal.model.base import replace
from shoal.model.stacks.effects import CI_SENDER, Evidence, KnownValue, ValueLedger, ValueOrigins

DIGEST_BYTES = 8
# together, they keep a ledger well below the size of a log entry
MAX_KEYS, MAX_VALUES_PER_KEY = 500, 6
# of a value whose deployment has stored nothing about itself
UNKNOWN_SENDER = "unknown"


class Sender(NamedTuple):
    id: str = ""
    author: str = ""


class ValueEvidence(NamedTuple):
    """`author`: who has set the live value."""

    evidence: tuple[str, ...] = ()
    author: str = ""


def as_found(ledger: ValueLedger, live: Release, last_sender: Sender) -> ValueLedger:
    """Add what has happened outside deployments. `last_sender`: that of the live release, for values seen first."""
    values = {}
    for key, value in live.values.items():
        known, digest = ledger.values.get(key.text, ()), _digest(ledger, value)
        digests = [each.digest for each in known]
        if digest in digests:
            values[key.text] = known[: digests.index(digest) + 1]
        elif known:
            values[key.text] = (*known, KnownValue(digest=digest))
        elif key.kind not in (VARIABLE, FILES):
            values[key.text] = (KnownValue(digest=digest, sender=last_sender.id, author=last_sender.author),)
    return replace(ledger, values=_within_limits(values))


def as_deployed(ledger: ValueLedger, written: Release, origins: ValueOrigins, author: str) -> ValueLedger:
    """Add what a deployment has written. A variable is only remembered once it has come from outside git."""
    values = {}
    for key, value in written.values.items():
        known, digest = ledger.values.get(key.text, ()), _digest(ledger, value)
        if known and known[-1].digest == digest:
            values[key.text] = known
        elif known or key.text in origins.by_key or key.kind not in (VARIABLE, FILES):
            others = (each for each in known if each.digest != digest)
            # a rollback must treat a stored variable like one of `.env`
            is_local = origins.by_key.get(key.text) in (Evidence.FROM_LOCAL_FILE, Evidence.FROM_STORED_VARIABLE)
            sender = origins.sender or UNKNOWN_SENDER
            newest = KnownValue(digest=digest, sender=sender, author=author, is_from_local_file=is_local)
            values[key.text] = (*others, newest)
    return replace(ledger, values=_within_limits(values))


def evidence_about_values(
    ledger: ValueLedger,
    live: Release,
    wanted: Release,
    origins: ValueOrigins,
    last_sender: Sender,
    replaced: Collection[tuple[ValueKey, bytes]],
) -> dict[ValueKey, ValueEvidence]:
    """Return what is known about each live value that changes.

    `replaced`: the earlier data of secrets and configs. The ledger misses what came and went between two deployments.
    """
    ledger, found = as_found(ledger, live, last_sender), {}
    emptied = _services_with_emptied_files(live, wanted, origins)
    for key, live_value in live.values.items():
        value = wanted.values.get(key)
        if value == live_value:
            continue
        known = ledger.values.get(key.text, ())
        sender = Sender(known[-1].sender, known[-1].author) if known else last_sender
        evidence = [*_evidence_about_sender(sender, origins), *filter(None, [origins.by_key.get(key.text)])]
        is_in_ledger = value is not None and _digest(ledger, value) in (each.digest for each in known)
        if is_in_ledger or (Evidence.SET_BY_HAND in evidence and (key, value) in replaced):
            evidence.append(Evidence.EARLIER)
        elif origins.sender == CI_SENDER:
            evidence.append(Evidence.NEW_FROM_CI)
        if value is None and sender.id == origins.sender == CI_SENDER and key.service not in emptied:
            evidence.append(Evidence.DROPPED_BY_CI)
        found[key] = ValueEvidence(tuple(evidence), sender.author)
    return found


def _services_with_emptied_files(live: Release, wanted: Release, origins: ValueOrigins) -> set[str]:
    """If the secret is missing from which a job writes its env file, that file loses all its variables at once."""
    of_files = [
        key for key in {*live.values, *wanted.values} if origins.by_key.get(key.text) == Evidence.FROM_LOCAL_FILE
    ]
    counts = Counter(key.service for key in of_files if key.kind == VARIABLE)
    keeping = {key.service for key in of_files if key.kind == VARIABLE and key in wanted.values}
    return {service for service, count in counts.items() if count > 1} - keeping


def values_from_local_files(ledger: ValueLedger, live: Release) -> dict[ValueKey, ValueEvidence]:
    """A way back has no checkout. A live value from a file outside git may be a password that was rotated there."""
    found = {}
    for key, value in live.values.items():
        known = ledger.values.get(key.text, ())
        if any(each.is_from_local_file and each.digest == _digest(ledger, value) for each in known):
            found[key] = ValueEvidence((Evidence.FROM_LOCAL_FILE,))
    return found


def _evidence_about_sender(sender: Sender, origins: ValueOrigins) -> list[str]:
    if not sender.id:
        return [Evidence.SET_ELSEWHERE, Evidence.SET_BY_HAND]
    if sender.id != origins.sender:
        return [Evidence.SET_ELSEWHERE]
    # a job of CI, or a folder without git, may have got anybody's files
    return [Evidence.SET_HERE] if origins.is_clone else []


def _digest(ledger: ValueLedger, value: bytes) -> bytes:
    return hmac.digest(ledger.digest_key.encode(), value, "sha256")[:DIGEST_BYTES]


def _within_limits(values: Mapping[str, tuple[KnownValue, ...]]) -> dict[str, tuple[KnownValue, ...]]:
    """Secrets and configs sort before variables, and so are the last to be left out."""
    return {key: values[key][-MAX_VALUES_PER_KEY:] for key in sorted(values)[:MAX_KEYS]}
