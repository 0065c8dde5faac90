"""Spares a build if the swarm has an image that was built from the same inputs, on whichever node."""

from __future__ import annotations

import hashlib
import json
import os
from contextlib import suppress
from http import HTTPStatus

from shoal.cli.effects import print_effects
from shoal.cli.registry_logins import read_logins
from shoal.cli.stacks.build_context import content_parts, describe, included
from shoal.cli.stacks.direct_build import LocalBuild, build_arguments, read_local_build
from shoal.client.connection import Client, RemoteError
from shoal.compose.builds import ImageBuild
from shoal.compose.loading.paths import is_remote
from shoal.core.build.inputs import base_names
from shoal.errors import ShoalError
from shoal.language.image_reference import has_registry, parse_reference
from shoal.model.stacks.effects import caution

# with these, a build reads more than its context, or does more than make an image
_ALWAYS_BUILT = ("--build-context", "--cache-to", "--no-cache-filter")
_RENEWING = ("--no-cache", "--pull")
# BuildKit's cache ignores these too, or they are counted in another form
_IGNORED = (*_RENEWING, "--tag", "--file", "--build-arg", "--cache-from", "--secret", "--ssh")


class BuildOffer:
    """The inputs of one build, as they are before it begins."""

    def __init__(self, client: Client, build: ImageBuild) -> None:
        self._client, self._build = client, build
        self._query = {"t": tuple(build.flags()["--tag"])}
        self._inputs = self._earlier_digest = ""
        self._local: LocalBuild | None = None
        self._versions: list[tuple[str, int, int]] = []

    def is_taken(self) -> bool:
        """Have the node name an image with these inputs. Return whether there is one."""
        digest, bases = self._describe()
        must_build = any(flag in self._build.flags() for flag in _RENEWING)
        body = {"Digest": digest, "Bases": bases, "MustBuild": must_build, "EarlierDigest": self._earlier_digest}
        # the node also asks what the image's own registry has under its name
        is_published = has_registry(parse_reference(self._build.image).familiar)
        headers = read_logins().build_headers([*bases, self._build.image] if is_published else bases)
        try:
            answer = self._client.post("/shoal/build/reuse", body, self._query, headers)
        except RemoteError as error:
            if error.http_status == HTTPStatus.FORBIDDEN:
                # the build itself says what a token lacks
                return False
            raise
        self._inputs = answer["Inputs"]
        for base in answer["UncheckedBases"] if answer["IsReused"] else ():
            name = parse_reference(base).familiar
            print_effects([caution(f"{self._build.image} isn't built again, and {name} couldn't be looked up")])
        return bool(answer["IsReused"])

    def note_result(self, image_id: str) -> None:
        """If a file has changed meanwhile, nobody knows which version the image has."""
        if self._inputs and image_id and self._are_files_unchanged():
            self._client.post("/shoal/build/inputs", {"ImageId": image_id, "Inputs": self._inputs}, self._query)

    def _describe(self) -> tuple[str, list[str]]:
        """Return the digest and the bases. The build itself reports what can't be read."""
        build, flags = self._build, self._build.flags()
        if is_remote(build.context) or any(flag in flags for flag in _ALWAYS_BUILT):
            return "", []
        try:
            local, arguments = read_local_build(build), build_arguments(build)
            dockerfile = local.dockerfile
            if (bases := base_names(dockerfile, arguments)) is None:
                return "", []
            options = {flag: values for flag, values in flags.items() if flag not in _IGNORED}
            settings = (dockerfile, arguments, options, os.environ.get("DOCKER_DEFAULT_PLATFORM"))
            text = json.dumps(settings, sort_keys=True)
            digest, self._versions = _digest_of_context(local, text)
            if build.may_reuse_whole and build.left_out:
                with suppress(ShoalError, OSError):
                    self._earlier_digest, _ = _digest_of_context(local._replace(rules=local.rules.without(())), text)
        except (ShoalError, OSError):
            return "", []
        self._local = local
        return digest, bases

    def _are_files_unchanged(self) -> bool:
        if self._local is None:
            return True
        try:
            local = read_local_build(self._build)
            versions = [_version(path, entry) for path, entry in included(local.context, local.rules)]
        except (ShoalError, OSError):
            return False
        return (local.dockerfile, versions) == (self._local.dockerfile, self._versions)


def _version(path: str, entry: os.DirEntry[str]) -> tuple[str, int, int]:
    status = entry.stat(follow_symlinks=False)
    return path, status.st_mtime_ns, status.st_ctime_ns


def _digest_of_context(local: LocalBuild, settings: str) -> tuple[str, list[tuple[str, int, int]]]:
    """Times and owners don't count, so that every checkout of a commit has the same digest."""
    digest, versions = hashlib.sha256(settings.encode()), []
    for path, entry in included(local.context, local.rules):
        versions.append(_version(path, entry))
        mode, size, link = describe(local.view, entry)
        digest.update(os.fsencode(f"\0{path}\0{mode}\0{size}\0{link}\0"))
        for _, piece in content_parts(entry.path, size) if size else ():
            digest.update(piece)
    return digest.hexdigest(), versions
