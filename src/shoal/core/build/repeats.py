"""Builds without buildx that repeat a recent one. BuildKit would take every step from its cache, and needn't be asked.

A build is a repeat if its archive and options are the same, and the images that it used are still the same ones on this
node. A build that took anything from elsewhere is never repeated, since that may have changed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from shoal.core.build.classic import BuildRequest
from shoal.errors import InvalidArgument
from shoal.language.image_reference import parse_reference
from shoal.model.base import Struct, replace

MAX_KEPT = 32
_PREFIXES = re.compile(r"(?:\[[^]]*\] )?(?:ONBUILD )?")
_IMAGE = re.compile(r"(?:FROM|load metadata for) (\S+)")
# Everything else, such as another frontend, may reach out. An ADD can fetch from URLs and from git.
_SELF_CONTAINED = re.compile(
    r"(?:RUN|(?:LINK )?COPY|WORKDIR) .*|ADD (?:--\S+ +)*[^:@$]*|load (?:remote )?build context|copy /\S* /"
    r"|load build definition from \S+|load \.dockerignore|preparing inline document|exporting to image",
    re.DOTALL | re.IGNORECASE,
)

# the archive's digest and the options
Key = tuple[str, tuple[tuple[str, str], ...]]


class Built(Struct):
    """A build's result. `steps`: as BuildKit named them. `bases`: digests of manifests by the images' names."""

    image_id: str
    dockerfile: str
    steps: tuple[str, ...]
    bases: dict[str, str]


def renews_cache(request: BuildRequest) -> bool:
    """Whether BuildKit may answer earlier requests differently after this one."""
    return "no-cache" in request.options or request.options["image-resolve-mode"] == "pull"


def key_of(request: BuildRequest, archive_digest: str) -> Key | None:
    """Return what a build has in common with its repeats, None if it can't be one."""
    if not request.has_archive or request.outputs or renews_cache(request):
        return None
    return archive_digest, tuple(sorted(request.options.items()))


def bases_of(steps: Iterable[str], images: Mapping[str, str]) -> dict[str, str] | None:
    """Return those of this node's `images` that a build has used; None if it may have used anything else."""
    used = {}
    for step in steps:
        words = _PREFIXES.sub("", step, count=1)
        if _SELF_CONTAINED.fullmatch(words):
            continue
        image = _IMAGE.fullmatch(words)
        name = _local_name(image[1], images) if image is not None else None
        if name is None:
            return None
        used[name] = images[name]
    return used


def _local_name(text: str, images: Mapping[str, str]) -> str | None:
    try:
        reference = parse_reference(text).with_default_tag()
    except InvalidArgument:
        return None
    name = replace(reference, digest="").canonical
    return name if name in images and reference.digest in ("", images[name]) else None


class RecentBuilds:
    """The latest builds that can be repeated. `era` changes whenever they are forgotten."""

    def __init__(self) -> None:
        self._builds: dict[Key, Built] = {}
        self.era = 0

    def recall(self, key: Key, images: Mapping[str, str]) -> Built | None:
        """Return the build that this one repeats, given the digests of this node's images by their names."""
        built = self._builds.get(key)
        return built if built is not None and built.bases.items() <= images.items() else None

    def remember(self, key: Key, built: Built, era: int) -> None:
        """Keep a build that began in `era`, unless the cache may have changed since."""
        if era == self.era:
            self._builds.pop(key, None)
            self._builds = dict([*self._builds.items(), (key, built)][-MAX_KEPT:])

    def forget(self) -> None:
        """Forget all builds, as the cache may have changed."""
        self._builds = {}
        self.era += 1
