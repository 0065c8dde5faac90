"""Finds the files from outside git that a build has put into production's image, and that a checkout lacks."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.losses.files import Comparison, LocalFiles, lacking_files
from shoal.core.losses.loss import deployer_of, listed_paths, loss_of
from shoal.model.containers.release_sources import SourceFiles
from shoal.model.stacks.effects import Effect


def context_losses(deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> Iterator[Effect]:
    if paths := lacking_files(deployed, here, comparison):
        deployer = deployer_of(comparison.live)
        what = f"{listed_paths(paths)}, which the build of {deployer} had from outside git, and this checkout lacks"
        yield loss_of(what, "get a copy; if no image needs it, list it in .dockerignore", names=paths)
