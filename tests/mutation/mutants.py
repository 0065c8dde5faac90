"""The mistakes that can be made in one line of a function, and a seeded sample of them."""

from __future__ import annotations

import ast
import copy
import random
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

COMPARISONS = {
    ast.Eq: (ast.NotEq,),
    ast.NotEq: (ast.Eq,),
    ast.In: (ast.NotIn,),
    ast.NotIn: (ast.In,),
    ast.Is: (ast.IsNot,),
    ast.IsNot: (ast.Is,),
    ast.Lt: (ast.LtE, ast.GtE),
    ast.LtE: (ast.Lt, ast.Gt),
    ast.Gt: (ast.GtE, ast.LtE),
    ast.GtE: (ast.Gt, ast.Lt),
}
OPERATORS = {ast.Add: ast.Sub, ast.Sub: ast.Add, ast.Mult: ast.FloorDiv, ast.FloorDiv: ast.Mult}
OPPOSITES = {"min": "max", "max": "min", "any": "all", "all": "any"}


class Mutant(NamedTuple):
    """`after` replaces `before`, which begins at the byte `column` of a line."""

    path: str
    line: int
    column: int
    before: str
    after: str

    def applied_to(self, source: str) -> str:
        lines = source.encode().split(b"\n")
        text, end = lines[self.line - 1], self.column + len(self.before.encode())
        replacement = self.after if self.after == "pass" else f"({self.after})"
        lines[self.line - 1] = text[: self.column] + replacement.encode() + text[end:]
        return b"\n".join(lines).decode()

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {self.before}  ->  {self.after}"


def sample(sources: Mapping[str, str], count: int, seed: int) -> list[Mutant]:
    """Draw lines with equal chances, and one mutation of each."""
    by_line = defaultdict(list)
    for path in sorted(sources):
        for mutant in mutants_of(path, sources[path]):
            by_line[path, mutant.line].append(mutant)
    chance = random.Random(seed)
    return [chance.choice(by_line[line]) for line in chance.sample(sorted(by_line), min(count, len(by_line)))]


def mutants_of(path: str, source: str) -> list[Mutant]:
    lines, found = source.encode().split(b"\n"), set()
    for node in _nodes_in_functions(ast.parse(source), is_inside=False):
        for old, new in _changes(node):
            if old.lineno == old.end_lineno:
                before = lines[old.lineno - 1][old.col_offset : old.end_col_offset].decode()
                found.add(Mutant(path, old.lineno, old.col_offset, before, ast.unparse(new)))
    return sorted(found)


def _nodes_in_functions(node: ast.AST, is_inside: bool) -> Iterator[ast.AST]:
    # assertions are tests themselves, and Python 3.11 doesn't know the positions inside an f-string
    if isinstance(node, ast.Assert | ast.JoinedStr):
        return
    if is_inside:
        yield node
    is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    for child in node.body if is_function else ast.iter_child_nodes(node):
        yield from _nodes_in_functions(child, is_inside or is_function)


def _with(node: ast.AST, **fields: object) -> ast.AST:
    changed = copy.copy(node)
    vars(changed).update(fields)
    return changed


def _changes(node: ast.AST) -> Iterator[tuple[ast.AST, ast.AST]]:
    match node:
        case ast.If(test=test) | ast.IfExp(test=test):
            yield from ((test, ast.Constant(value)) for value in (True, False))
        case ast.comprehension(ifs=conditions):
            yield from ((condition, ast.Constant(True)) for condition in conditions)
        case ast.BoolOp(values=values):
            yield from ((node, _with(node, values=[each for each in values if each is not gone])) for gone in values)
        case ast.UnaryOp(op=ast.Not(), operand=operand):
            yield node, operand
        case ast.Compare(ops=[first, *others]):
            yield from ((node, _with(node, ops=[other(), *others])) for other in COMPARISONS[type(first)])
        case ast.BinOp(op=operator) if type(operator) in OPERATORS:
            yield node, _with(node, op=OPERATORS[type(operator)]())
        case ast.Constant(value=bool(value)):
            yield node, ast.Constant(not value)
        case ast.Call(func=ast.Name(id=name)) if name in OPPOSITES:
            yield node, _with(node, func=ast.Name(OPPOSITES[name]))
        case ast.Expr(value=ast.Call() | ast.Yield() | ast.YieldFrom()) | ast.AugAssign() | ast.Raise():
            yield node, ast.Pass()
        case ast.Continue() | ast.Break() | ast.Delete():
            yield node, ast.Pass()
