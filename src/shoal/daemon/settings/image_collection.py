"""The settings for the images that a node removes by itself: their flags, and what they mean."""

from __future__ import annotations

import click

from shoal.core.pruning.images import CollectionPolicy, make_policy
from shoal.daemon.settings.containers import Command
from shoal.daemon.settings.ignored import SWITCH
from shoal.daemon.settings.values import Settings


def collection_flags(command: Command) -> Command:
    """Add the flags to the daemon's command."""
    for option in (
        click.option("--image-gc-max-age", help="Also remove such images when they were not used for this long [off]."),
        click.option("--image-gc-min-age", help="Keep such images for at least this long after their pull [2m]."),
        click.option("--image-gc-low", type=int, help="Stop removing them when the disk is less full, in % [80]."),
        click.option("--image-gc-high", type=int, help="Start removing them when the disk is fuller, in % [85]."),
        click.option(
            "--image-gc", **SWITCH, help="Remove images that were pulled for tasks and are not needed [true]."
        ),
    ):
        command = option(command)
    return command


def collection_policy(settings: Settings) -> CollectionPolicy:
    """Return the policy. Raises InvalidArgument."""
    return make_policy(
        settings.image_gc,
        settings.image_gc_high,
        settings.image_gc_low,
        settings.image_gc_min_age,
        settings.image_gc_max_age,
    )
