"""Says whether a stack's data is that of a preview, which nobody would miss. Pure."""

from __future__ import annotations

from shoal.core.services.data_sources import writes_data
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import ONE_OFF, PREVIEW
from shoal.core.view import SwarmView


def is_preview(view: SwarmView, stack: str) -> bool:
    """Every service with data must say so: a beta service beside production's database takes nothing from that."""
    specs = (each.spec for each in view.services() if stack and stack_label(each.spec) == stack)
    with_data = [spec for spec in specs if writes_data(spec) and not ONE_OFF.is_set(spec.labels)]
    return bool(with_data) and all(PREVIEW.of(spec.labels) for spec in with_data)
