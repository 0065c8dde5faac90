"""YAML documents whose values know their file and line. Independent of what the keys mean."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

import yaml

from shoal.compose.loading.scalars import plain_scalar
from shoal.compose.loading.yaml_errors import ODD_SPACE, explain, odd_space_error
from shoal.errors import InvalidArgument
from shoal.model.base import Struct

_GAP = re.compile(r"[ \t]+")
# the rest of a line that has no content
_BLANKS = re.compile(r"[ \t]+[#\r\n\0]")
_TEXT_TAG = "tag:yaml.org,2002:str"
_RESET, _OVERRIDE = "!reset", "!override"
# a value that was meant to begin with a space, a hyphen and a space, or a key
_ODD_SYNTAX = re.compile(rf"(?:-|[\w.-]+:)?{ODD_SPACE.pattern}")
MAX_DEPTH = 64
MAX_NODES = 100_000
MAX_CHARACTERS = 16 << 20
_TOO_MUCH = (
    f"the file is nested too deeply or too large: with aliases expanded, use at most {MAX_DEPTH} levels, "
    f"{MAX_NODES} values and {MAX_CHARACTERS} characters"
)


class Position(Struct):
    """File and line of a value; line 0 if it doesn't come from a file."""

    file: str = ""
    line: int = 0


class Map(dict[str, Any]):
    """A mapping with the position of each key."""

    positions: dict[str, Position]

    def __init__(self, values: dict[str, Any] | None = None, positions: dict[str, Position] | None = None) -> None:
        super().__init__(values or {})
        self.positions = dict(positions or {})


class Seq(list[Any]):
    """A sequence with the position of each element."""

    positions: list[Position]

    def __init__(self, values: list[Any] | None = None, positions: list[Position] | None = None) -> None:
        super().__init__(values or [])
        self.positions = list(positions or [])


KeyPath = tuple[str, ...]


class Document(NamedTuple):
    """`replaced`: the keys tagged !reset or !override, whose earlier values don't count. `values` lacks the former."""

    values: Map
    replaced: tuple[KeyPath, ...] = ()


def parse_documents(text: str, file: str) -> list[Document]:
    """Parse a Compose file, in which `---` may separate several documents.

    Args:
        text: the content.
        file: its name for messages.

    Raises:
        InvalidArgument: the file is empty, nested too deeply, too large, or not a YAML mapping; names file and line.
    """
    try:
        nodes = list(yaml.compose_all(text, Loader=_BoundedLoader))
    except yaml.MarkedYAMLError as error:
        line, problem = explain(error, text)
        raise InvalidArgument(f"{file}:{line}: {problem}") from None
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise InvalidArgument(
            f"{file}:{line}: the control character U+{error.character:04X} is not allowed; remove it"
        ) from None
    builder = _Builder(file)
    # a last `---` begins an empty document
    documents = [builder.document(node) for node in nodes if node.value != ""]
    if not documents:
        raise InvalidArgument(f"{file}: the file is empty; describe the stack below the key services")
    return documents


class _BoundedLoader(yaml.SafeLoader):
    """Stops parsing early at what `_Builder` would refuse. PyYAML recurses, and is slow."""

    _depth = 0
    _count = 0

    def scan_to_next_token(self) -> None:
        """Skip tabs between the tokens of a line, too, as the specification and Compose do."""
        super().scan_to_next_token()
        while self.peek() == "\t" and not self._is_indentation():
            self.forward()
            super().scan_to_next_token()

    def _is_indentation(self) -> bool:
        before = self.buffer[self.pointer - self.column : self.pointer]
        following = _BLANKS.match(self.buffer, self.pointer)
        return not self.flow_level and not before.strip() and following is None

    def scan_plain_spaces(self, indent: int, start_mark: yaml.Mark) -> Any:
        """Treat tabs after a word of an unquoted value as whitespace."""
        gap = _GAP.match(self.buffer, self.pointer)
        if gap is not None and "\t" in gap[0]:
            self.forward(len(gap[0]))
            if self.peek() not in "\r\n":
                return [gap[0]]
        return super().scan_plain_spaces(indent, start_mark)

    def scan_flow_scalar(self, style: str) -> Any:
        """JSON writes an emoji as the escapes of two surrogates, which PyYAML leaves apart."""
        start = self.get_mark()
        try:
            token = super().scan_flow_scalar(style)
            token.value = token.value.encode("utf-16-le", "surrogatepass").decode("utf-16-le")
        except (ValueError, OverflowError):
            problem = "an escape stands for no character; write the character itself"
            raise yaml.MarkedYAMLError(problem=problem, problem_mark=start) from None
        return token

    def compose_node(self, parent: yaml.Node | None, index: int) -> yaml.Node | None:
        self._count += 1
        # keys are nodes here, too
        if self._depth > MAX_DEPTH or self._count > 2 * MAX_NODES:
            raise yaml.MarkedYAMLError(problem=_TOO_MUCH, problem_mark=self.get_mark())
        self._depth += 1
        node = super().compose_node(parent, index)
        self._depth -= 1
        return node


class _Builder:
    def __init__(self, file: str) -> None:
        self._file = file
        self._count = 0
        self._characters = 0
        self._resolver = yaml.resolver.Resolver()
        self._replaced: list[KeyPath] = []

    def document(self, node: yaml.Node) -> Document:
        self._replaced = []
        values = self._build(node, 0, ())
        if not isinstance(values, Map):
            raise InvalidArgument(f"{self._file}: the top level must be a mapping with keys such as services")
        return Document(values, tuple(self._replaced))

    def _position(self, node: yaml.Node) -> Position:
        return Position(file=self._file, line=node.start_mark.line + 1)

    def _fail(self, node: yaml.Node, text: str) -> InvalidArgument:
        return InvalidArgument(f"{self._file}:{node.start_mark.line + 1}: {text}")

    def _build(self, node: yaml.Node, depth: int, path: KeyPath | None) -> Any:
        """`path` is None inside a list, whose elements are never merged."""
        self._count += 1
        if isinstance(node, yaml.ScalarNode):
            self._characters += len(node.value)
        if depth > MAX_DEPTH or self._count > MAX_NODES or self._characters > MAX_CHARACTERS:
            raise self._fail(node, _TOO_MUCH)
        if isinstance(node, yaml.MappingNode):
            return self._mapping(node, depth, path)
        if isinstance(node, yaml.SequenceNode):
            elements = [element for element in node.value if element.tag != _RESET]
            values = [self._build(element, depth + 1, None) for element in elements]
            return Seq(values, [self._position(element) for element in elements])
        assert isinstance(node, yaml.ScalarNode)
        return self._scalar(node)

    def _mapping(self, node: yaml.MappingNode, depth: int, path: KeyPath | None) -> Map:
        found, merged = Map(), Map()
        for key_node, value_node in node.value:
            if not isinstance(key_node, yaml.ScalarNode):
                raise self._fail(key_node, "a key must be a string; put a value that begins with { or [ in quotes")
            key = str(key_node.value)
            self._characters += len(key)
            if key_node.style is None and (odd := ODD_SPACE.search(key)):
                raise self._fail(key_node, odd_space_error(odd[0]))
            if key == "<<" and key_node.style is None:
                self._merge(merged, value_node, depth, path)
                continue
            if key in found.positions:
                first = found.positions[key].line
                raise self._fail(key_node, f'the key "{key}" is already set in line {first}; remove one of them')
            found.positions[key] = self._position(key_node)
            key_path = None if path is None else (*path, key)
            if key_path is not None and value_node.tag in (_RESET, _OVERRIDE):
                self._replaced.append(key_path)
            if value_node.tag == _RESET:
                self._count += 1
            else:
                found[key] = self._build(value_node, depth + 1, key_path)
        for key, value in merged.items():
            if key not in found.positions:
                found[key], found.positions[key] = value, merged.positions[key]
        return found

    def _merge(self, merged: Map, node: yaml.Node, depth: int, path: KeyPath | None) -> None:
        """Add the mappings that `<<` refers to; earlier ones take precedence."""
        sources = node.value if isinstance(node, yaml.SequenceNode) else [node]
        for source in sources:
            value = self._build(source, depth + 1, path)
            if not isinstance(value, Map):
                raise self._fail(source, "<< needs a mapping or a list of mappings")
            for key, each in value.items():
                if key not in merged:
                    merged[key], merged.positions[key] = each, value.positions[key]

    def _scalar(self, node: yaml.ScalarNode) -> Any:
        text = str(node.value)
        if node.style is None and (odd := _ODD_SYNTAX.match(text) or ODD_SPACE.match(text[-1:])):
            raise self._fail(node, f"{odd_space_error(odd[0][-1])}; if it belongs to the value, use quotes")
        # PyYAML resolves plain scalars by YAML 1.1; if it wouldn't take this one for a string, the tag is explicit:
        # `!!str 5`
        implied = self._resolver.resolve(yaml.ScalarNode, text, (True, False))  # type: ignore[no-untyped-call]
        is_tagged = node.tag == _TEXT_TAG and implied != _TEXT_TAG
        if node.style is not None or is_tagged or (node.tag.startswith("!") and node.tag != _OVERRIDE):
            return text
        return plain_scalar(text)
