"""Translates the errors of runtimes into the messages and exit codes of Docker with runc. Pure functions.

Clients look for runc's words: the docker command exits with 127 after `no such file or directory`, for example.
"""

from __future__ import annotations

import re

_PROCESS = "unable to start container process: "
# crun's messages end with those of strerror(3), whose first letter is a capital
_CRUN_NOT_FOUND = re.compile(
    r"(?:executable file|cannot find) `(?P<name>.*)`(?: not found)?(?: in \$PATH)?: No such file or directory"
)
_CRUN_NOT_PERMITTED = re.compile(
    r"(?:open executable|the path `.*` (?:exists but it is not executable|is not a regular file))"
    r": (?:Permission denied|Operation not permitted)"
)
_SYSTEM_ERROR = re.compile(r": (?P<first>[A-Z])(?P<rest>[a-z]+(?: [a-z]+)+)$")


def _as_runc(reason: str, program: str) -> str:
    """Return runc's message for an error that crun describes in its own words, without naming the program."""
    if found := _CRUN_NOT_FOUND.fullmatch(reason):
        name = found["name"]
        what = f"stat {name}: no such file or directory" if "/" in name else "executable file not found in $PATH"
        return f'{_PROCESS}exec: "{name}": {what}'
    # crun says "open" of other files, too
    if _CRUN_NOT_PERMITTED.fullmatch(reason) or reason == f"open `{program}`: Permission denied":
        return f'{_PROCESS}exec: "{program}": permission denied'
    return _SYSTEM_ERROR.sub(lambda found: f": {found['first'].lower()}{found['rest']}", reason)


def start_error_text(reason: str, program: str) -> str:
    """Return Docker's message for a failed start, given the runtime's reason and the program to run."""
    reason = reason.removeprefix("runc run failed: ").removeprefix("runc create failed: ")
    return (
        "failed to create task for container: failed to create shim task: OCI runtime create failed: "
        f"runc create failed: {_as_runc(reason, program)}: unknown"
    )


def exec_error_text(reason: str, program: str) -> str:
    """Return Docker's message for a failed exec, given the runtime's reason and the program to run."""
    return f"OCI runtime exec failed: exec failed: {_as_runc(reason.removeprefix('exec failed: '), program)}: unknown"


def start_error_code(reason: str) -> int:
    """Return Docker's exit code for a failed start: 127 if not found, 126 if not permitted, otherwise 128."""
    low = reason.lower()
    if "executable file not found" in low or ("no such file or directory" in low and "exec" in low):
        return 127
    if "permission denied" in low or "is a directory" in low or "exec format error" in low:
        return 126
    return 128
