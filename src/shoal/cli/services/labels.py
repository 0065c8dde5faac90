"""Applies the flags of `shoal service` for Shoal's own settings, which other clients set as labels."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from shoal.core.settings.service import AUTOSCALE, CRON_ENABLE, CRON_SCHEDULE, SERVICE
from shoal.core.settings.setting import ANY_NAME

LABEL_FLAGS = [each for each in SERVICE.values() if each.flag]


def set_labels(labels: Mapping[str, str], given: Mapping[str, Any]) -> dict[str, str]:
    """Apply the flags to labels: set given values, remove labels whose flag is empty or switched off."""
    changed = dict(labels)
    if given.get(AUTOSCALE.key) in ("", AUTOSCALE.default):
        given = {each.key: "" for each in LABEL_FLAGS if each.needs is AUTOSCALE} | {
            key: value for key, value in given.items() if value is not None
        }
    values = [(each, given[each.key]) for each in LABEL_FLAGS if given.get(each.key) is not None]
    if given.get(CRON_SCHEDULE.key) is not None:
        values.append((CRON_ENABLE, given[CRON_SCHEDULE.key] not in ("", CRON_SCHEDULE.default)))
    for setting, value in values:
        if setting.has_names:
            for name, equals, text in (each.partition("=") for each in value):
                label = setting.label.removesuffix(ANY_NAME) + name
                changed = {key: old for key, old in changed.items() if key.lower() != label.lower()}
                # a slip such as "Name: value" must be refused by the manager, not taken for a removal
                changed |= {label: text} if equals or ":" in name else {}
        elif value == "" or (value is False and setting.default == "false"):
            changed = setting.removed_from(changed)
        else:
            changed |= {setting.label: str(value).lower() if isinstance(value, bool) else str(value)}
    return changed
