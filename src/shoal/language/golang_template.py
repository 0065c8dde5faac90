"""Renders Go's text/template with values from JSON.

Supports text, `{{actions}}` with trim markers and comments, fields, variables, pipelines, `if`, `else if`, `with`,
`range`, `end`, the functions of `golang_functions`, and those of the caller. `define`, `template` and `block` are
refused, so that no template can loop forever. Depth, output and work (`golang_budget`) are limited.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

from shoal.language.golang_budget import Budget
from shoal.language.golang_functions import (
    BUILT_IN,
    LimitExceeded,
    TemplateError,
    as_text,
    check_length,
    is_true,
    kind_of,
)
from shoal.model.base import Struct

__all__ = ["TemplateError", "Values", "check", "check_functions", "render"]

MAX_NESTING = 50
MAX_OUTPUT_CHARACTERS = 4 << 20

_COMMENT_START = re.compile(r"\{\{(?:-(?=\s))?\s*/\*")
_COMMENT_END = re.compile(r"\*/\s*(?:(?<=\s)-)?\}\}")
# what matters for finding the end of an action: literals, which may contain braces, unclosed quotes, and the end
_LANDMARK = re.compile(r'"[^"\\\n]*(?:\\.[^"\\\n]*)*"|`[^`]*`|["`]|\}\}', re.DOTALL)
_TOKEN = re.compile(
    r"""\s*(?:(?P<string>"[^"\\\n]*(?:\\.[^"\\\n]*)*")|(?P<raw>`[^`]*`)|(?P<number>[+-]?\d+(?:\.\d+)?)"""
    r"""|(?P<field>(?:\.\w+)+|\.)|(?P<variable>\$\w*(?:\.\w+)*)|(?P<word>\w+)|(?P<mark>:=|[|(),=]))"""
)
_ESCAPE = re.compile(r"\\(?:x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|(.))", re.DOTALL)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "\\": "\\", "'": "'", "a": "\a", "b": "\b", "f": "\f", "v": "\v"}
_UNSUPPORTED = frozenset(
    {"define", "template", "block", "break", "continue", "call", "html", "js", "urlquery", "slice"}
)
_CONSTANTS = {"true": True, "false": False, "nil": None}
# these don't look into lists and maps
_SHALLOW = frozenset({"and", "or", "not", "index", "len"})
_VARIABLES_PER_STEP = 16
_MAX_NUMBER_CHARACTERS = 100

Absent = Callable[[Any, str], Any]


def _refuse(value: Any, path: str) -> Any:
    del value
    raise TemplateError(f"{path} is not defined")


class Values:
    """The data of a template: `dot`, functions in addition to the built-in ones, and a handler for missing fields.

    `absent` is called with a value that lacks a field and the path of the field. It returns a replacement or raises
    TemplateError. `budget` is shared with other templates; without it, each rendering has its own.
    """

    def __init__(
        self,
        dot: Any,
        functions: Mapping[str, Callable[..., Any]] | None = None,
        absent: Absent = _refuse,
        budget: Budget | None = None,
    ) -> None:
        self.budget = budget
        self.dot = dot
        self.functions: dict[str, Callable[..., Any]] = {**BUILT_IN, **(functions or {})}
        self.absent = absent


class _Node(Struct):
    """A part of a template: text, or an action. `word` is text, print, if, with or range."""

    word: str
    text: str = ""
    pipeline: tuple[tuple[str, str], ...] = ()
    then: tuple[_Node, ...] = ()
    otherwise: tuple[_Node, ...] = ()


def render(text: str, values: Values) -> str:
    """Render a template. Raises TemplateError, which describes the error and its location."""
    if "{{" not in text:
        return text
    budget = values.budget or Budget()
    nodes = _parse_whole(text, budget)
    run = _Run(values, budget)
    run.nodes(nodes, values.dot)
    return "".join(run.output)


def check(text: str) -> None:
    """Check the syntax of a template, but not its fields. Raises TemplateError."""
    _parse_whole(text, Budget())


def check_functions(text: str, functions: Collection[str]) -> None:
    """Check that a template calls only these functions and built-in ones, in all its branches. Raises TemplateError."""
    waiting = list(_parse_whole(text, Budget()))
    while waiting:
        node = waiting.pop()
        waiting += (*node.then, *node.otherwise)
        for kind, name in node.pipeline:
            if kind == "word" and name not in functions and name not in BUILT_IN and name not in _CONSTANTS:
                raise _no_function(name, f"{{{{{node.text}}}}}")


def _no_function(name: str, where: str) -> TemplateError:
    known = "is not supported" if name in _UNSUPPORTED else "is not defined"
    return TemplateError(f'function "{name}" {known} in {where}')


def _parse_whole(text: str, budget: Budget) -> tuple[_Node, ...]:
    nodes, end = _parse(_pieces(text, budget), 0, budget)
    if end:
        raise TemplateError(f"unexpected {{{{{end}}}}}")
    return nodes


def _action_end(text: str, opening: int, budget: Budget) -> int:
    """Return the position after the action that begins at `opening`."""
    if comment := _COMMENT_START.match(text, opening):
        if end := _COMMENT_END.search(text, comment.end()):
            return end.end()
        budget.spend(characters=len(text) - opening)
    for landmark in _LANDMARK.finditer(text, opening + 2):
        if landmark[0] == "}}":
            return landmark.end()
        if len(landmark[0]) == 1:
            break
    raise TemplateError(f"unclosed action: {text[opening : opening + 40]}")


def _pieces(text: str, budget: Budget) -> Iterator[tuple[str, str]]:
    """Split a template into ("text", …) and ("action", …), trimming whitespace at trim markers."""
    position, trims = 0, False
    while True:
        opening = text.find("{{", position)
        literal = text[position:] if opening < 0 else text[position:opening]
        if trims:
            literal = literal.lstrip(" \t\r\n")
        if opening < 0:
            if literal:
                yield "text", literal
            return
        position = _action_end(text, opening, budget)
        action = text[opening + 2 : position - 2]
        budget.spend(steps=1 + action.count("\\"))
        if action.startswith("-") and action[1:2].isspace():
            action, literal = action[1:], literal.rstrip(" \t\r\n")
        trims = action.endswith("-") and action[-2:-1].isspace()
        if literal:
            yield "text", literal
        action = (action[:-1] if trims else action).strip()
        if not action.startswith("/*"):
            yield "action", action


def _parse(pieces: Iterator[tuple[str, str]], depth: int, budget: Budget) -> tuple[tuple[_Node, ...], str]:
    """Parse up to an `end` or `else`; return the nodes and that action, "" at the end of the text."""
    if depth > MAX_NESTING:
        raise LimitExceeded(f"actions are nested more than {MAX_NESTING} deep")
    nodes: list[_Node] = []
    for kind, content in pieces:
        if kind == "text":
            nodes.append(_Node(word="text", text=content))
            continue
        word, _, rest = content.partition(" ")
        if word in ("end", "else"):
            return tuple(nodes), content
        if word in ("if", "with", "range"):
            nodes.append(_parse_block(pieces, word, rest, depth, budget))
        else:
            nodes.append(_Node(word="print", text=content, pipeline=_tokens(content, budget)))
    return tuple(nodes), ""


def _parse_block(pieces: Iterator[tuple[str, str]], word: str, condition: str, depth: int, budget: Budget) -> _Node:
    then, end = _parse(pieces, depth + 1, budget)
    otherwise: tuple[_Node, ...] = ()
    if end.startswith("else"):
        kind, _, rest = end.removeprefix("else").strip().partition(" ")
        if kind in ("if", "with"):
            # the next `end` closes both
            otherwise, end = (_parse_block(pieces, kind, rest, depth + 1, budget),), "end"
        elif kind:
            raise TemplateError(f"unexpected {kind} after else")
        else:
            otherwise, end = _parse(pieces, depth + 1, budget)
    if end != "end":
        raise TemplateError(f"{{{{{word}}}}} without {{{{end}}}}" if not end else f"unexpected {{{{{end}}}}}")
    return _Node(word=word, text=condition, pipeline=_tokens(condition, budget), then=then, otherwise=otherwise)


def _tokens(text: str, budget: Budget) -> tuple[tuple[str, str], ...]:
    found: list[tuple[str, str]] = []
    position = 0
    text = text.rstrip()
    while position < len(text):
        budget.spend(steps=1)
        match = _TOKEN.match(text, position)
        if match is None:
            raise TemplateError(f"unexpected {text[position:].strip()[:20]!r} in {{{{{text}}}}}")
        kind = match.lastgroup or ""
        # `(index …).Field`: a field without a space before it belongs to the parentheses
        if kind == "field" and found and found[-1] == ("mark", ")") and not text[position].isspace():
            kind = "of"
        found.append((kind, match[kind if kind != "of" else "field"]))
        position = match.end()
    if not found:
        raise TemplateError("missing value for an empty action")
    return tuple(found)


class _Run:
    """The state of one rendering."""

    def __init__(self, values: Values, budget: Budget) -> None:
        self._budget = budget
        self.output: list[str] = []
        self._length = 0
        self._values = values
        self._variables: list[tuple[str, Any]] = [("$", values.dot)]

    def nodes(self, nodes: tuple[_Node, ...], dot: Any) -> None:
        mark = len(self._variables)
        for node in nodes:
            self._budget.spend(1 + len(node.pipeline), len(node.text))
            if node.word == "text":
                self._write(node.text)
            elif node.word == "print":
                value, declares = self._evaluate(node, dot)
                if not declares:
                    self._budget.spend_on((value,))
                    self._write(as_text(value))
            elif node.word == "range":
                self._range(node, dot)
            else:
                inner = len(self._variables)
                value, _ = self._evaluate(node, dot)
                taken = node.then if is_true(value) else node.otherwise
                self.nodes(taken, value if node.word == "with" and is_true(value) else dot)
                del self._variables[inner:]
        del self._variables[mark:]

    def _write(self, text: str) -> None:
        self._length += len(text)
        if self._length > MAX_OUTPUT_CHARACTERS:
            raise LimitExceeded(f"the output exceeds {MAX_OUTPUT_CHARACTERS} characters")
        self.output.append(text)

    def _value(self, pipeline: tuple[tuple[str, str], ...], dot: Any, node: _Node) -> Any:
        # each token may search all variables, and each escape is replaced on its own
        searches = len(pipeline) * (len(self._variables) // _VARIABLES_PER_STEP)
        self._budget.spend(steps=searches + node.text.count("\\"))
        return _Expression(pipeline, dot, self._variables, self._values, node.text, self._budget).whole()

    def _range(self, node: _Node, dot: Any) -> None:
        names, pipeline = _declared(node.pipeline)
        value = self._value(pipeline, dot, node)
        if isinstance(value, Mapping):
            pairs = sorted(value.items())
        elif isinstance(value, list | tuple):
            pairs = list(enumerate(value))
        else:
            raise TemplateError(f"range can't iterate over {kind_of(value)} in {{{{range {node.text}}}}}")
        self._budget.spend(steps=len(pairs) * max(1, len(names)))
        for key, item in pairs:
            mark = len(self._variables)
            self._variables += zip(names, (key, item) if len(names) > 1 else (item,), strict=False)
            self.nodes(node.then, item)
            del self._variables[mark:]
        if not pairs:
            self.nodes(node.otherwise, dot)

    def _evaluate(self, node: _Node, dot: Any) -> tuple[Any, bool]:
        """Return the value of a node's pipeline, and whether it was assigned to a variable."""
        pipeline = node.pipeline
        if pipeline[0][0] == "variable" and pipeline[1:2] == (("mark", "="),):
            name = pipeline[0][1]
            value = self._value(pipeline[2:], dot, node)
            for index in reversed(range(len(self._variables))):
                if self._variables[index][0] == name:
                    self._variables[index] = (name, value)
                    return value, True
            raise TemplateError(f"undefined variable {name} in {{{{{node.text}}}}}")
        names, pipeline = _declared(pipeline)
        value = self._value(pipeline, dot, node)
        self._variables += [(name, value) for name in names]
        return value, bool(names)


def _declared(tokens: tuple[tuple[str, str], ...]) -> tuple[list[str], tuple[tuple[str, str], ...]]:
    """Split `$a, $b := …` into names and the rest."""
    if ("mark", ":=") not in tokens:
        return [], tokens
    at = tokens.index(("mark", ":="))
    names = [text for kind, text in tokens[:at] if kind == "variable"]
    return names, tokens[at + 1 :]


class _Expression:
    """Evaluates one pipeline."""

    def __init__(
        self,
        tokens: tuple[tuple[str, str], ...],
        dot: Any,
        variables: list[tuple[str, Any]],
        values: Values,
        text: str,
        budget: Budget,
    ) -> None:
        self._budget = budget
        self._tokens = tokens
        self._dot = dot
        self._variables = variables
        self._functions = values.functions
        self._absent = values.absent
        self._where = f"{{{{{text}}}}}"
        self._at = 0
        self._depth = 0

    def whole(self) -> Any:
        value = self._pipeline()
        if self._at < len(self._tokens):
            raise TemplateError(f"unexpected {self._tokens[self._at][1]!r} in {self._where}")
        return value

    def _peek(self) -> tuple[str, str]:
        return self._tokens[self._at] if self._at < len(self._tokens) else ("end", "")

    def _pipeline(self) -> Any:
        value = self._command(())
        while self._peek() == ("mark", "|"):
            self._at += 1
            value = self._command((value,))
        return value

    def _command(self, last: tuple[Any, ...]) -> Any:
        kind, text = self._peek()
        if kind == "word" and text not in _CONSTANTS:
            self._at += 1
            return self._call(text, (*self._arguments(), *last))
        value = self._operand()
        if callable(value):
            # a method of the data
            return self._call(text, (*self._arguments(), *last), value)
        following = self._peek()
        if last or (following[0] != "end" and following not in (("mark", "|"), ("mark", ")"))):
            raise TemplateError(f"{text} is not a function in {self._where}")
        return value

    def _arguments(self) -> list[Any]:
        arguments = []
        while self._peek()[0] not in ("end", "mark") or self._peek() == ("mark", "("):
            arguments.append(self._operand())
        return arguments

    def _call(self, name: str, arguments: tuple[Any, ...], method: Callable[..., Any] | None = None) -> Any:
        function = method or self._functions.get(name)
        if function is None:
            raise _no_function(name, self._where)
        self._budget.spend_on(each for each in arguments if name not in _SHALLOW or isinstance(each, str))
        if name == "printf" and arguments and isinstance(arguments[0], str):
            self._budget.spend(steps=arguments[0].count("%"))
        try:
            result = function(*arguments)
        except TemplateError:
            raise
        except (TypeError, ValueError, AttributeError, LookupError, OverflowError):
            # Python's own messages may quote the arguments
            raise TemplateError(f"wrong number or kind of arguments for {name} in {self._where}") from None
        if isinstance(result, str):
            check_length(len(result))
            self._budget.spend(characters=len(result))
        return result

    def _operand(self) -> Any:
        kind, text = self._peek()
        self._at += 1
        if kind == "string":
            return unquote(text)
        if kind == "raw":
            return text[1:-1]
        if kind == "number":
            if len(text) > _MAX_NUMBER_CHARACTERS:
                raise LimitExceeded(f"a number has more than {_MAX_NUMBER_CHARACTERS} digits; put it in quotes")
            return float(text) if "." in text else int(text)
        if kind == "field":
            return self._fields(self._dot, text)
        if kind == "variable":
            return self._variable(text)
        if kind == "word":
            return _CONSTANTS[text] if text in _CONSTANTS else self._call(text, ())
        if (kind, text) != ("mark", "("):
            raise TemplateError(f"unexpected {text or 'end'!r} in {self._where}")
        self._depth += 1
        if self._depth > MAX_NESTING:
            raise LimitExceeded(f"parentheses are nested more than {MAX_NESTING} deep")
        value = self._pipeline()
        self._depth -= 1
        if self._peek() != ("mark", ")"):
            raise TemplateError(f"unclosed left paren in {self._where}")
        self._at += 1
        if self._peek()[0] == "of":
            value = self._fields(value, self._peek()[1])
            self._at += 1
        return value

    def _variable(self, text: str) -> Any:
        name, dot, fields = text.partition(".")
        for known, value in reversed(self._variables):
            if known == name:
                return self._fields(value, f".{fields}") if dot else value
        raise TemplateError(f"undefined variable {name} in {self._where}")

    def _fields(self, value: Any, path: str) -> Any:
        for name in path.split("."):
            if not name:
                continue
            if isinstance(value, Mapping) and name in value:
                value = value[name]
                continue
            try:
                value = self._absent(value, path)
            except TemplateError as error:
                raise TemplateError(f"{error} in {self._where}") from None
        return value


def unquote(literal: str) -> str:
    """Return the value of a double-quoted Go string literal. Raises TemplateError."""

    def replaced(match: re.Match[str]) -> str:
        if match[1] or match[2]:
            return chr(int(match[1] or match[2], 16))
        if match[3] not in _ESCAPES:
            raise TemplateError(f"unknown escape \\{match[3]} in {literal}")
        return _ESCAPES[match[3]]

    return _ESCAPE.sub(replaced, literal[1:-1])
