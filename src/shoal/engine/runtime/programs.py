"""The programs that run containers, and what they can do. Blocking."""

from __future__ import annotations

import re
import subprocess

from shoal.core.containers.runtimes import find_runtime
from shoal.engine.runtime.host import Host
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.engine.runtime.trial import try_runtime
from shoal.model.base import replace
from shoal.model.containers.runtimes import CRUN, RUNC, Runtime, RuntimeFacts, Runtimes

EXAMINATION_SECONDS = 10.0
# `crun features` came with 1.8.5; recursive mount options are older
_CRUN_WITHOUT_FEATURES = "unknown command"


def examine_runtime(runtime: Runtime) -> RuntimeFacts:
    """Ask a runtime for its version and features."""
    try:
        requested = _output_of(runtime, "--version")
        if requested.returncode != 0:
            lines = requested.stderr.strip().splitlines() or [f"exited with code {requested.returncode}"]
            return RuntimeFacts(error=f"does not work: {lines[-1]}")
        features = _output_of(runtime, "features")
    except FileNotFoundError:
        return RuntimeFacts(error="is not installed")
    except (OSError, subprocess.TimeoutExpired) as error:
        return RuntimeFacts(error=f"does not work: {error}")
    first, _, _ = requested.stdout.partition("\n")
    found = re.search(r"\bversion (\S+)", first)
    is_early_crun = first.startswith(CRUN) and _CRUN_WITHOUT_FEATURES in features.stderr
    return RuntimeFacts(
        version=found[1] if found else first.strip() or "unknown",
        # versions of runc before 1.1 have neither the command nor the option
        mounts_recursively=is_early_crun or (features.returncode == 0 and '"rro"' in features.stdout),
    )


def _output_of(runtime: Runtime, word: str) -> subprocess.CompletedProcess[str]:
    command = [*runtime.command, word]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=EXAMINATION_SECONDS)


class NodeRuntimes:
    """The runtimes that new containers can have, and what the host allows with each of them."""

    def __init__(self, chosen: Runtimes, host: Host) -> None:
        self._chosen = chosen
        self._host = host
        self._facts: dict[Runtime, RuntimeFacts] = {}
        # why a tentative default isn't used; empty if it works
        self._refusal = "will be tried at the next start of shoald"

    @property
    def chosen(self) -> Runtimes:
        """The runtimes of the settings, with runc as default unless a tentative one has passed its trial."""
        if not self._refusal or not self._chosen.is_default_tentative:
            return self._chosen
        return replace(self._chosen, default=RUNC, reason=f"{self._chosen.default} {self._refusal}")

    @chosen.setter
    def chosen(self, chosen: Runtimes) -> None:
        self._chosen = chosen

    def available(self, obstacle: str) -> Runtimes:
        """Return the runtimes that containers can have at present. `obstacle`: why only runc works, if so."""
        chosen = self.chosen
        if not obstacle or chosen.default == RUNC:
            return chosen
        return replace(chosen, default=RUNC, reason=f"{chosen.default} has to wait: {obstacle}")

    def has_examined(self, runtime: Runtime) -> bool:
        """Whether the program is known, so that the other methods don't run it."""
        return runtime in self._facts

    def facts(self, runtime: Runtime) -> RuntimeFacts:
        """Return what is known of a runtime's program."""
        if runtime not in self._facts:
            self._facts[runtime] = examine_runtime(runtime)
        return self._facts[runtime]

    def start_up(self, layout: ContainerLayout) -> None:
        """Examine the default runtime, and try it if it is tentative."""
        runtime = find_runtime(self._chosen, self._chosen.default)
        if self._chosen.is_default_tentative:
            reason = try_runtime(layout, runtime, self.host_for(runtime))
            self._refusal = f"can't start containers here: {reason}" if reason else ""
        self.facts(find_runtime(self.chosen, self.chosen.default))

    def host_for(self, runtime: Runtime) -> Host:
        """Return what the host allows with this runtime."""
        can_recurse = self._host.recursive_read_only and self.facts(runtime).mounts_recursively
        return replace(self._host, recursive_read_only=can_recurse)
