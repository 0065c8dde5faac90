"""The program `shoal`: runs `main` without work that short commands would mostly spend their time on."""

from __future__ import annotations

import gc
import os
import sys
from typing import NoReturn

# importing modules creates many objects that stay, so looking for garbage among them is in vain
GARBAGE_THRESHOLD = 50_000


def main() -> NoReturn:
    """Run the command line and end the process."""
    gc.set_threshold(GARBAGE_THRESHOLD)
    from shoal.cli.main import main as run
    from shoal.cli.screen import guard_terminals
    from shoal.cli.token_variable import TOKEN_VARIABLE

    guard_terminals()
    try:
        run()
    except SystemExit as end:
        # the files of a token are removed at Python's own end
        if not isinstance(end.code, int) or TOKEN_VARIABLE in os.environ:
            raise
        try:
            sys.stdout.flush()
            sys.stderr.flush()
        except (OSError, ValueError):
            # a closed pipe, for example, is left to Python's own end
            raise end from None
        # Python would first free every object, one by one
        os._exit(end.code)


if __name__ == "__main__":
    main()
