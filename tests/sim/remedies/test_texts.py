"""Every kind of finding and of wait has its test, and every command in the source of a remedy parses."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import click

import shoal
from shoal.model.findings.cause import CAUSES
from shoal.model.status.remedies import as_prose
from shoal.model.status.waits import WaitKind
from tests.sim.remedies import test_waits
from tests.sim.remedies.commands import commands_in, parse


def test_every_wait_has_a_test():
    assert [kind for kind in WaitKind if not hasattr(test_waits, f"test_{kind.replace('-', '_')}")] == []


def test_every_cause_has_a_test():
    tests = "".join(path.read_text() for path in Path(__file__).parents[1].glob("*/test_*findings.py"))
    assert [name for name in CAUSES if f'"{name}"' not in tests] == []


def texts_in(node: ast.AST, is_remedy: bool = False) -> Iterator[str]:
    """Yield the strings of whatever is called a remedy or advice, with a 1 for each value."""
    names = [getattr(node, field, "") for field in ("arg", "name")] + list(
        map(ast.unparse, getattr(node, "targets", ()))
    )
    is_remedy |= any(word in str(names).lower() for word in ("remed", "advice"))
    if is_remedy and isinstance(node, ast.JoinedStr):
        yield "".join(part.value if isinstance(part, ast.Constant) else "1" for part in node.values)
    elif is_remedy and isinstance(node, ast.Constant):
        yield str(node.value)
    else:
        for child in ast.iter_child_nodes(node):
            yield from texts_in(child, is_remedy)


def test_the_commands_of_all_remedies_parse():
    sources = (path.read_text() for path in Path(shoal.__file__).parent.rglob("*.py"))
    texts = (
        text for source in sources if "remedy=" in source or "advice=" in source for text in texts_in(ast.parse(source))
    )
    commands, refused = {command for text in texts for command in commands_in(text)}, []
    for cause in CAUSES.values():
        commands.update(commands_in(re.sub(r"\{\w+\}", "1", as_prose(cause.steps))))
    for command in sorted(commands):
        try:
            parse(command)
        except click.UsageError as error:
            refused.append(f"{command}: {error.format_message()}")
    assert len(commands) > 40
    assert not refused, "\n".join(refused)
