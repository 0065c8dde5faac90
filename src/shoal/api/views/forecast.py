"""What a write would do to a service, as clients see it."""

from __future__ import annotations

from shoal.api.views.service import service_spec_view
from shoal.lib.json_types import Json
from shoal.manager.control.dry_run.forecast import ServiceForecast


def forecast_view(forecast: ServiceForecast) -> Json:
    return {
        "Name": forecast.after.name,
        "Before": service_spec_view(forecast.before),
        "After": service_spec_view(forecast.after),
        "Replaced": forecast.replaced,
        "Kept": forecast.kept,
        "Stopped": forecast.stopped,
        "Started": forecast.started_count,
        "Canaries": forecast.canaries,
        "NewData": forecast.new_data,
        "Warnings": forecast.warnings,
        "Effects": forecast.effects,
        "IsRun": forecast.is_run,
    }
