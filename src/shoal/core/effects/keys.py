"""The key of an effect, such as `address-goes:shop.example.com:3fa2c81b`: its kind, its object, and this change of it.

`--accept` takes the keys of harm, and a release stores those of the advice that it has shown. A key has nothing of the
checkout's commit or path, so it survives the commit that adds it to a job. It has the stack's salt, which is renewed
when harm is deployed or the stack is rolled back. So the same route can't go a second time with the same key.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Sequence

from shoal.core.effects.harm import is_harmful
from shoal.model.base import replace
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, Kind

ACCEPT_FLAG = "--accept"
# before the flags that a dry run with --accept-losses prints, which the dashboard passes on
ONLY_THESE = "to accept only this, use "
DIGEST_CHARACTERS, MAX_OBJECT_CHARACTERS = 8, 60
MAX_KEY_CHARACTERS, MAX_SHOWN_KEYS = 120, 1000
# no shell and no YAML file needs quotes for what is left
_UNSAFE = re.compile(r"[^A-Za-z0-9_./-]+")


def key_of(effect: Effect) -> str:
    subject = next(iter(effect.names), "") or effect.name or effect.service or effect.place.path
    words = _UNSAFE.sub("-", subject.removeprefix("https://"))[:MAX_OBJECT_CHARACTERS].strip("-")
    digest = digest_of(subject, *sorted(effect.names), effect.loss or effect.text, effect.change)
    return ":".join(filter(None, (effect.kind, words, digest)))


def digest_of(*parts: object) -> str:
    return hashlib.sha256(ascii(tuple(map(str, parts))).encode()).hexdigest()[:DIGEST_CHARACTERS]


def salt_of(live: LiveRelease) -> str:
    """Releases of 0.9 have none."""
    return live.key_salt or str(live.number)


def salted(effects: Iterable[Effect], *salt: object) -> list[Effect]:
    """Return the effects with keys of harm that hold only while the salt is the same."""
    return [replace(each, change=digest_of(each.change, *salt)) if is_harmful(each) else each for each in effects]


def keys_to_store(earlier: Sequence[str], holding: Iterable[str]) -> tuple[str, ...]:
    """Advice about the files is forgotten once it no longer holds. Other advice may only arise with some changes."""
    remembered = (key for key in earlier if not key.startswith(f"{Kind.SETTING}:"))
    newest_first = dict.fromkeys((*holding, *remembered))
    return tuple(sorted(list(newest_first)[:MAX_SHOWN_KEYS]))
