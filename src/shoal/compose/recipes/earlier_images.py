"""Keeps the options that Shoal 0.5 lacked from the images that it has built, which would ignore or misread them."""

from __future__ import annotations

import shlex

from shoal.compose.recipes.postgres_options import Options
from shoal.recipes.postgres.records import FROM_NOTHING


def check_command(options: Options, program_folder: str) -> list[str]:
    """A new image restarts the database, so the user must ask for it."""
    uses = {
        "roles": bool(options.wish.roles),
        "wal_level": "wal_level" in options.settings.parameters,
        f"from: {FROM_NOTHING}": options.wish.source == FROM_NOTHING,
    }
    if not (used := " and ".join(name for name, is_used in uses.items() if is_used)):
        return ["check"]
    refusal = shlex.quote(f"the database's image is too old for {used}: deploy with --renew-recipes")
    guard = f"[ -d {program_folder}/saving ] || {{ echo {refusal} >&2; exit 1; }}"
    return ["sh", "-c", f"{guard}; exec python3 -m shoal.recipes.postgres check"]
