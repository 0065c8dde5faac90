"""Compiles the libraries of the Debian package for the host's Python: `python -m shoal.cli.install.bytecode FOLDER…`.

Docstrings are left out, as they would take 2 MB of the daemon's memory. `-OO` would remove assertions, too.
"""

from __future__ import annotations

import ast
import importlib.util
import marshal
import struct
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

# their docstrings are the help of commands, or a grammar
_KEEP_DOCSTRINGS = ("/shoal/cli/", "/shoal/daemon/main.py", "/pycparser/")
_FILES_PER_JOB = 50


def _remove_docstrings(node: ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef) -> None:
    # a few libraries extend their docstrings, so an empty one stays
    match node.body:
        case [ast.Expr(value=ast.Constant(value=str()) as docstring), *_]:
            docstring.value = ""
    for child in node.body:
        if isinstance(child, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            _remove_docstrings(child)


def compile_file(path: Path) -> None:
    """Write the bytecode of a module where Python looks for it, in the format of PEP 552."""
    source, status = path.read_bytes(), path.stat()
    try:
        module = ast.parse(source, path)
        if not any(part in str(path) for part in _KEEP_DOCSTRINGS):
            _remove_docstrings(module)
        code = compile(module, path, "exec", dont_inherit=True)
    except SyntaxError:
        return  # written for another version of Python, and not imported by this one
    header = importlib.util.MAGIC_NUMBER + struct.pack("<III", 0, int(status.st_mtime) & 0xFFFFFFFF, status.st_size)
    target = Path(importlib.util.cache_from_source(str(path)))
    target.parent.mkdir(exist_ok=True)
    # a file that a full disk has cut short would make the import fail
    partial = target.with_suffix(".partial")
    partial.write_bytes(header + marshal.dumps(code))
    partial.replace(target)


def main() -> None:
    paths = [path for folder in sys.argv[1:] for path in Path(folder).rglob("*.py")]
    with ProcessPoolExecutor() as pool:
        list(pool.map(compile_file, paths, chunksize=_FILES_PER_JOB))


if __name__ == "__main__":
    main()
