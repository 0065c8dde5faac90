"""The `build` sections of a Compose file, as arguments of `docker build`."""

from __future__ import annotations

import hashlib
import posixpath
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Position
from shoal.compose.loading.paths import SERVICE_CONTEXT, is_remote
from shoal.compose.loading.project import Project
from shoal.model.base import Struct, replace

KEYS = frozenset(
    {
        "context", "dockerfile", "dockerfile_inline", "args", "target", "labels", "cache_from", "cache_to", "no_cache",
        "pull", "network", "platforms", "secrets", "ssh", "extra_hosts", "shm_size", "tags", "additional_contexts",
        "provenance", "sbom", "isolation", "privileged", "ulimits", "entitlements", "no_cache_filter",
    }
)  # fmt: skip
# without a meaning for BuildKit's default, or not available in `docker build`
_UNSUPPORTED = frozenset({"privileged", "ulimits", "isolation"})
_TEXTS = {
    "target": "--target", "network": "--network", "shm_size": "--shm-size", "provenance": "--provenance",
    "sbom": "--sbom",
}  # fmt: skip
_LISTS = {
    "cache_from": "--cache-from", "cache_to": "--cache-to", "tags": "--tag", "entitlements": "--allow",
    "no_cache_filter": "--no-cache-filter",
}  # fmt: skip
_SWITCHES = {"no_cache": "--no-cache", "pull": "--pull"}


class ImageBuild(Struct):
    """An image to build for a service.

    `arguments` are those of `docker build`; the context is the last. `dockerfile`: text for its standard input.
    `variables`: for its environment, from which it takes secrets. `bases`: the services whose images it uses.
    """

    service: str
    image: str
    arguments: tuple[str, ...]
    dockerfile: str = ""
    variables: dict[str, str] = {}
    bases: tuple[str, ...] = ()
    # by context, the paths in it that git ignores and no file names
    left_out: dict[str, tuple[str, ...]] = {}
    # the live image may have been built with those paths, and would be no worse
    may_reuse_whole: bool = False

    @property
    def context(self) -> str:
        return self.arguments[-1]

    def other_contexts(self) -> dict[str, str]:
        """Return the additional contexts that are folders, by their names."""
        pairs = (value.partition("=")[::2] for value in self.flags().get("--build-context", ()))
        return {name: path for name, path in pairs if path.startswith("/")}

    def flags(self) -> dict[str, list[str]]:
        """Return the values of each flag; a switch has none."""
        words, found = iter(self.arguments[:-1]), dict[str, list[str]]()
        for flag in words:
            found.setdefault(flag, []).extend(() if flag in _SWITCHES.values() else (next(words),))
        return found


def equal_builds(builds: Iterable[ImageBuild]) -> list[list[ImageBuild]]:
    """Group the builds that differ only in the names of their image, in the order of their first ones."""
    groups: dict[object, list[ImageBuild]] = {}
    for build in builds:
        flags = {flag: tuple(values) for flag, values in build.flags().items() if flag != "--tag"}
        flags.setdefault("--file", (posixpath.join(build.context, "Dockerfile"),))
        inputs = (build.context, build.dockerfile, frozenset(flags.items()), frozenset(build.variables.items()))
        groups.setdefault(inputs, []).append(build)
    return list(groups.values())


def as_one_build(group: list[ImageBuild]) -> ImageBuild:
    """Return the first of equal builds, with the names of all."""
    first, *others = group
    tags = dict.fromkeys(tag for each in others for tag in each.flags()["--tag"] if tag not in first.flags()["--tag"])
    return replace(first, arguments=(*first.arguments[:-1], *_each("--tag", list(tags)), first.context))


def built_name(stack: str, service: str) -> str:
    """Return the image of a service that has a `build` section and names no image, as Compose calls it."""
    return f"{stack}-{service}"


def image_builds(
    project: Project, stack: str, *, only_unnamed: bool = False, also: Collection[str] = ()
) -> tuple[ImageBuild, ...]:
    """Return what the `build` sections describe: in the order of the file, but bases first. Raises InvalidArgument.

    `only_unnamed`: leave out services that name an image, unless they are in `also` or another build needs them.
    """
    section = Cursor(project.values, "", Position()).field("services")
    services = section.fields() if section is not None else {}
    sections = {name: build for name, service in services.items() if (build := service.field("build")) is not None}
    named = {name: image.text() for name in sections if (image := services[name].field("image")) and image.value}
    images = {name: named.get(name, built_name(stack, name)) for name in sections}
    found: dict[str, ImageBuild] = {}

    def add(name: str, waiting: tuple[str, ...]) -> None:
        if name in waiting:
            raise sections[name].error("this build needs its own image: correct additional_contexts")
        if name not in found:
            build = _image_build(project, name, _build_fields(services[name], sections[name]), images)
            for base in build.bases:
                add(base, (*waiting, name))
            found[name] = build

    for name in sections:
        if not only_unnamed or name not in named or name in also:
            add(name, ())
    return tuple(found.values())


def build_sources(project: Project) -> dict[str, str]:
    """Return what each service's image is built from, in words that are the same in every checkout.

    Targets and arguments don't count, as they give variants of one program. A service may name the image of another's
    build.
    """
    services = project.values.get("services") or {}
    sources = {}
    for name, service in services.items():
        if build := service.get("build"):
            context = build["context"]
            place = context if is_remote(context) else posixpath.relpath(context, project.directory)
            dockerfile = build.get("dockerfile_inline") or posixpath.normpath(build.get("dockerfile") or "Dockerfile")
            # the address of a repository may have a password
            sources[name] = hashlib.sha256(f"{place}\n{dockerfile}".encode()).hexdigest()[:16]
    by_image = {services[name].get("image") or built_name(project.name, name): each for name, each in sources.items()}
    users = {name: by_image[each["image"]] for name, each in services.items() if each.get("image") in by_image}
    return users | sources


def with_bases(builds: Sequence[ImageBuild], services: Iterable[str]) -> list[ImageBuild]:
    """Return those of `image_builds` that these services need."""
    needed = set(services)
    for build in reversed(builds):
        if build.service in needed:
            needed.update(build.bases)
    return [build for build in builds if build.service in needed]


def _build_fields(service: Cursor, build: Cursor) -> dict[str, Cursor]:
    fields = {key: field for key, field in build.fields(KEYS).items() if field.value is not None}
    for key in sorted(_UNSUPPORTED & set(fields)):
        raise fields[key].error("docker build has no such option: remove it")
    platform = service.field("platform")
    return fields if platform is None else {"platforms": platform, **fields}


def _image_build(project: Project, service: str, fields: Mapping[str, Cursor], images: Mapping[str, str]) -> ImageBuild:
    arguments, context = ["--tag", images[service]], fields["context"].text()
    contexts, bases = _contexts(fields["additional_contexts"], images) if "additional_contexts" in fields else ([], [])
    secrets = [_secret(secret, project) for secret in fields["secrets"].elements()] if "secrets" in fields else []
    inline = fields["dockerfile_inline"].text() if "dockerfile_inline" in fields else ""
    if inline:
        if "dockerfile" in fields:
            raise fields["dockerfile_inline"].error("there is a dockerfile, too: remove one of them")
        arguments += ["--file", "-"]
    elif "dockerfile" in fields:
        path = fields["dockerfile"].text()
        arguments += ["--file", path if is_remote(context) else posixpath.join(context, path)]
    readers: dict[str, Callable[[Cursor], list[str]]] = {
        **{key: lambda cursor, flag=flag: [flag, cursor.text()] for key, flag in _TEXTS.items()},  # type: ignore[misc]
        **{key: lambda cursor, flag=flag: _each(flag, cursor.texts()) for key, flag in _LISTS.items()},  # type: ignore[misc]
        **{key: lambda cursor, flag=flag: [flag] * cursor.boolean() for key, flag in _SWITCHES.items()},  # type: ignore[misc]
        "args": lambda cursor: _each("--build-arg", _pairs(cursor)),
        "labels": lambda cursor: _each("--label", [f"{key}={text}" for key, text in cursor.labels().items()]),
        "additional_contexts": lambda _: _each("--build-context", contexts),
        "extra_hosts": lambda cursor: _each("--add-host", _hosts(cursor)),
        "ssh": lambda cursor: _each("--ssh", _pairs(cursor)),
        "platforms": lambda cursor: ["--platform", ",".join(cursor.texts())] if cursor.value else [],
        "secrets": lambda _: _each("--secret", [option for option, _ in secrets]),
    }
    for key, read in readers.items():
        if key in fields:
            arguments += read(fields[key])
    return ImageBuild(
        service=service,
        image=images[service],
        arguments=(*arguments, context),
        dockerfile=inline,
        variables={name: value for _, variables in secrets for name, value in variables.items()},
        bases=tuple(bases),
    )


def _contexts(cursor: Cursor, images: Mapping[str, str]) -> tuple[list[str], list[str]]:
    """Return the values for `--build-context`, and the services that they name. Only Compose knows `service:NAME`."""
    contexts, bases = [], []
    for name, source in cursor.labels().items():
        base = source.removeprefix(SERVICE_CONTEXT)
        if base == source:
            contexts.append(f"{name}={source}")
        elif base in images:
            contexts.append(f"{name}=docker-image://{images[base]}")
            bases.append(base)
        else:
            raise cursor.error(f"there is no active service {base} with a build section: check its name and --profile")
    return contexts, bases


def _each(flag: str, values: list[str]) -> list[str]:
    return [word for value in values for word in (flag, value)]


def _pairs(cursor: Cursor) -> list[str]:
    return [key if text is None else f"{key}={text}" for key, text in cursor.pairs().items()]


def _hosts(cursor: Cursor) -> list[str]:
    return [text.replace("=", ":", 1) for text in cursor.texts()]


def _secret(cursor: Cursor, project: Project) -> tuple[str, dict[str, str]]:
    """Return the value for `--secret`, and its variable. A swarm's secret can't be read, so it needs a source."""
    section = Cursor(project.values, "", Position()).field("secrets")
    secrets = section.fields() if section is not None else {}
    fields = cursor.fields() if cursor.is_mapping else {"source": cursor}
    name = fields["source"].text() if "source" in fields else ""
    if name not in secrets:
        raise cursor.error(f'there is no secret "{name}" in the file')
    identity = fields["target"].text() if "target" in fields else name
    if (file := secrets[name].field("file")) is not None:
        return f"id={identity},src={file.text()}", {}
    if (variable := secrets[name].field("environment")) is None:
        raise cursor.error(f'the secret "{name}" needs a file or environment to be used in a build')
    value = project.variable_of("secrets", name, variable.text())
    return f"id={identity},env={variable.text()}", {} if value is None else {variable.text(): value}
