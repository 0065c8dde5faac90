"""What `shoal service rollback` does before it writes."""

from __future__ import annotations

import msgspec

from shoal.cli.deployments.effects.consent import Consent
from shoal.cli.services.sending import print_warnings
from shoal.client.connection import Client, UnknownRequest
from shoal.core.effects.harm import harmful
from shoal.core.effects.wording import warning_text
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.stacks.effects import Effect


def check_rollback(client: Client, service: str, revision: int | None, given: ReadOnlyJson) -> None:
    """Raise ShoalError unless the harm is accepted. The answer to the write warns of it in any case."""
    if given["accept_losses"]:
        return
    try:
        forecast = client.get(f"/shoal/services/{service}/rollback", {"to": revision})
    except UnknownRequest:
        # Docker
        return
    losses = msgspec.convert(forecast.get("Losses", ()), list[Effect])
    Consent(given).obtain(harmful(losses), "Roll back anyway?", "nothing was rolled back")


def print_rollback(client: Client, service: str, revision: int | None, given: ReadOnlyJson) -> None:
    """Print the dry run. Raises ShoalError if a script would be refused."""
    from shoal.cli.services.forecast import print_forecast

    forecast = client.get(f"/shoal/services/{service}/rollback", {"to": revision})
    print_forecast(client, forecast)
    losses = msgspec.convert(forecast.get("Losses", ()), list[Effect])
    told_below = set(map(warning_text, losses))
    print_warnings({"Warnings": [each for each in forecast["Warnings"] if each not in told_below]})
    Consent(given, is_dry_run=True).obtain(losses, "", "nothing would be rolled back")
