"""The OCI runtimes of a node: programs that run containers."""

from __future__ import annotations

import msgspec

from shoal.model.base import Struct

RUNC = "runc"
CRUN = "crun"
# Docker's other name for runc
SHIM_OF_RUNC = "io.containerd.runc.v2"
BUILT_IN = (RUNC, SHIM_OF_RUNC)


class Runtime(Struct):
    """A program that runs containers, with the command line of runc. `path`: absolute, or a name on the PATH."""

    path: str
    arguments: tuple[str, ...] = ()

    @property
    def command(self) -> tuple[str, ...]:
        """The words that every call of the runtime begins with."""
        return (self.path, *self.arguments)


class RuntimeFacts(Struct):
    """What examining a runtime's program has shown.

    `version`: empty if it can't be run, for the reason in `error`. `mounts_recursively`: it can make the mounts below a
    read-only mount read-only, too.
    """

    version: str = ""
    error: str = ""
    mounts_recursively: bool = False


class Runtimes(Struct):
    """The runtimes of a node by name, the one for containers that name none, and why it is that one.

    `is_default_tentative`: the engine must try the default, and use runc if it doesn't work.
    """

    by_name: dict[str, Runtime] = msgspec.field(default_factory=lambda: dict.fromkeys(BUILT_IN, Runtime(path=RUNC)))
    default: str = RUNC
    reason: str = ""
    is_default_tentative: bool = False
