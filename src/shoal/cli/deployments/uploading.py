"""Brings a release's images and files to the swarm. Nothing runs them until the leader has written the release."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.cli.deployments.asking import obtain_consent
from shoal.cli.deployments.reading import Draft
from shoal.cli.stacks.build_images import build_images
from shoal.cli.stacks.project_files.uploads import send_files
from shoal.client.connection import Client
from shoal.compose.builds import ImageBuild
from shoal.core.effects.harm import harmful


def build_and_upload(draft: Draft, build: Callable[[Client, Sequence[ImageBuild]], None] | None = None) -> None:
    """Leave out what a refusal would waste. Raises ShoalError."""
    if not draft.is_refused and not draft.current.obstacles and not draft.mount_obstacles:
        if draft.builds and draft.request.consent.asks:
            # a build takes long, and may fail for lack of these very files
            obtain_consent(draft.request.consent, harmful(draft.checkout_effects))
        (build or build_images)(draft.current.client, draft.builds)
    if draft.is_refused or draft.mount_obstacles:
        name_files(draft)
        return
    for upload in draft.uploads:
        send_files(draft.current, draft.desired.name, draft.desired.services, upload, is_plan=False)


def name_files(draft: Draft) -> None:
    """Put the files of the project into the specs without sending them, which is enough for a plan."""
    for upload in draft.uploads:
        send_files(draft.current, draft.desired.name, draft.desired.services, upload, is_plan=True)
