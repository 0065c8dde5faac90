from __future__ import annotations

import subprocess
import sys

SOURCE = '''"""Module."""
TEXT = "Function."
def function():
    """Function."""
    assert not TEXT, "still checked"
'''
PROGRAM = """
import library, shoal.cli.command as command
print(repr(library.function.__doc__), library.TEXT, command.function.__doc__)
library.function()
"""


def test_python_uses_the_bytecode_which_lacks_only_docstrings(tmp_path):
    (tmp_path / "shoal" / "cli").mkdir(parents=True)
    for name in ("library.py", "shoal/cli/command.py"):
        (tmp_path / name).write_text(SOURCE)
    (tmp_path / "newer.py").write_text("syntax of another version")
    subprocess.run([sys.executable, "-m", "shoal.cli.install.bytecode", tmp_path], check=True)
    done = subprocess.run(
        [sys.executable, "-S", "-c", PROGRAM], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.stdout == "'' Function. Function.\n"
    assert "line 5, in function" in done.stderr
    assert done.stderr.endswith("AssertionError: still checked\n")
