"""`extends`: a service begins with the settings of another, in the same document or in another file."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Collection
from functools import partial
from typing import Any, NamedTuple

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Document, Map, Position
from shoal.compose.loading.expansion_limit import ExpansionLimit
from shoal.compose.loading.merging import merge, without
from shoal.compose.loading.paths import seen_from_outside, service_with_paths, with_paths
from shoal.errors import NotFound
from shoal.model.stacks.effects import Effect, file_advice

MAX_EXTENDS_DEPTH = 64


class Source(NamedTuple):
    """A document, its file, and the folder to which its paths are relative."""

    file: str
    folder: str
    document: Document

    @property
    def services(self) -> Map:
        services = self.document.values.get("services")
        return services if isinstance(services, Map) else Map()


class Extender:
    """Resolves `extends` in the documents of one project.

    Args:
        read: returns the documents of a file, in one form and with the project's variables replaced.
        limit: counts what is repeated.
        working_directory: absolute.
        inherited: gets the names of the dependencies that services take over from other files.
    """

    def __init__(
        self, read: Callable[[str], list[Document]], limit: ExpansionLimit, working_directory: str, inherited: set[str]
    ) -> None:
        self._inherited = inherited
        self._read = read
        self._limit = limit
        self._working_directory = working_directory
        self._sources: dict[str, Source] = {}

    def extended(self, source: Source) -> Map:
        """Return the values of a document with complete services. Raises InvalidArgument."""
        values = source.document.values
        if not source.services:
            return values
        services = Map({name: self._service(name, source, ()) for name in source.services}, source.services.positions)
        return Map({**values, "services": services}, values.positions)

    def _service(self, name: str, source: Source, seen: tuple[tuple[str, str], ...]) -> Any:
        service = source.services[name]
        if not isinstance(service, Map) or "extends" not in service:
            return service
        position = service.positions.get("extends", Position(file=source.file))
        extends = Cursor(service["extends"], f"services.{name}.extends", position)
        if (source.file, name) in seen:
            raise extends.error("the service extends itself")
        if len(seen) == MAX_EXTENDS_DEPTH:
            raise extends.error(f"more than {MAX_EXTENDS_DEPTH} services extend each other; shorten the chain")
        fields = extends.fields(frozenset({"service", "file"})) if extends.is_mapping else {"service": extends}
        if "service" not in fields:
            raise extends.error("service is missing")
        base_name = fields["service"].text()
        base_source = self._named_source(fields["file"], source) if "file" in fields else source
        if base_name not in base_source.services:
            raise extends.error(f'{base_source.file} has no service "{base_name}"')
        base = self._service(base_name, base_source, (*seen, (source.file, name)))
        self._limit.count_nested(source.file, base)
        if isinstance(base, Map) and base_source is not source:
            folder = posixpath.relpath(self._absolute(base_source.folder), self._absolute(source.folder))
            base = service_with_paths(base, partial(seen_from_outside, folder))
            if base_source.file != source.file and isinstance(base.get("depends_on"), Map):
                self._inherited.update(base["depends_on"])
        replaced = (path[2:] for path in source.document.replaced if path[:2] == ("services", name) and path[2:])
        own = Map({key: value for key, value in service.items() if key != "extends"}, service.positions)
        return merge(without(base, replaced), own, ("services", name))

    def _absolute(self, folder: str) -> str:
        return posixpath.join(self._working_directory, folder)

    def _named_source(self, file: Cursor, naming: Source) -> Source:
        """Look in the project's folder, as Compose does, and then beside the file that names it."""
        errors = []
        for folder in dict.fromkeys((naming.folder, posixpath.dirname(naming.file))):
            try:
                return self._source(posixpath.normpath(posixpath.join(folder, file.text())))
            except NotFound as error:
                errors.append(error.message)
        raise file.error(f"{errors[0]}; create it, or correct the path")

    def _source(self, file: str) -> Source:
        if file not in self._sources:
            merged = Document(Map())
            for values, replaced in self._read(file):
                merged = Document(merge(without(merged.values, replaced), values), replaced)
            # here, unlike in the project's own files, Compose takes `./a.env` and `a.env` for the same
            values = with_paths(merged.values, partial(seen_from_outside, "."))
            self._sources[file] = Source(file, posixpath.dirname(file), merged._replace(values=values))
        return self._sources[file]


def with_optional_dependencies(service: Any, missing: Collection[str], warn: Callable[[Effect], None]) -> Any:
    """Excuse inherited dependencies that the project lacks. Compose refuses them, but nothing can wait for them."""
    dependencies = service.get("depends_on") if isinstance(service, Map) else None
    if not isinstance(dependencies, Map):
        return service
    relaxed = Map(dependencies, dependencies.positions)
    for name, settings in dependencies.items():
        if name in missing and isinstance(settings, Map) and settings.get("required") is not False:
            text = f"depends_on from `extends`: {name} is not an active service of this stack, so it isn't awaited"
            warn(file_advice(text))
            relaxed[name] = Map({**settings, "required": False}, settings.positions)
    return Map({**service, "depends_on": relaxed}, service.positions)
