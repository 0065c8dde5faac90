"""The AppArmor profile of containers, for hosts that enforce AppArmor (Debian, Ubuntu, openSUSE).

Without a profile of its own, a program in a container would be confined by the profile that the host has for a program
at the same path: MySQL in a container would follow the rules of the host's MySQL.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from shoal.engine.runtime.host import Host
from shoal.lib.rootless import is_rootless
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig

PROFILE_NAME = "shoal-default"
UNCONFINED = "unconfined"
ENABLED = Path("/sys/module/apparmor/parameters/enabled")
PARSER = "apparmor_parser"
PARSER_SECONDS = 120.0
# Programs on the host that signal containers. Some distributions give container runtimes profiles of their own.
SIGNAL_SENDERS = ("unconfined", "runc", "crun")
# Without this, newer parsers and kernels no longer count Unix sockets as `network`. AppArmor 2 has no such file.
ABI = Path("/etc/apparmor.d/abi/3.0")
# The profile alone or stacked with others, in alphabetical order: with no-new-privileges, crun adds its own.
_OWN_PEERS = f"{{,**//&}}{PROFILE_NAME}{{,//&**}}"


def profile_text(abi: Path | None = ABI) -> str:
    """Return the profile: everything that namespaces and capabilities allow, except changing kernel settings."""
    senders = "\n".join(f"  signal (receive) peer={name}," for name in SIGNAL_SENDERS)
    first = f"abi <abi/{abi.name}>,\n" if abi is not None else ""
    return f"""\
{first}profile {PROFILE_NAME} flags=(attach_disconnected,mediate_deleted) {{
  network,
  deny network alg,
  capability,
  file,
  umount,
{senders}
  signal (send,receive) peer={_OWN_PEERS},
  ptrace (trace,read,tracedby,readby) peer={_OWN_PEERS},

  deny mount,
  deny /proc/sysrq-trigger rwklx,
  deny /proc/kcore rwklx,
  deny /proc/sys/kernel/core_pattern w,
  deny /proc/sys/kernel/modprobe w,
  deny /sys/firmware/** rwklx,
  deny /sys/kernel/security/** rwklx,
  deny /sys/devices/virtual/powercap/** rwklx,
}}
"""


def with_apparmor(host: Host, enabled: Path = ENABLED, abi: Path = ABI) -> Host:
    """Load the profile if the kernel enforces AppArmor, and return `host` with its name. Blocking."""
    try:
        is_enforced = enabled.read_text().strip() == "Y"
    except OSError:
        is_enforced = False
    if not is_enforced or is_rootless():
        return host
    if shutil.which(PARSER) is None:
        _warn(f"{PARSER} is missing: install apparmor")
        return host
    text = profile_text(abi if abi.exists() else None)
    try:
        # -K: don't use the cache; -r: replace a profile that is loaded already
        done = subprocess.run(
            [PARSER, "-Kr"], input=text, capture_output=True, text=True, timeout=PARSER_SECONDS, check=False
        )
        refusal = (done.stderr.strip() or f"exit code {done.returncode}") if done.returncode else ""
    except (OSError, subprocess.TimeoutExpired) as error:
        refusal = str(error)
    if refusal:
        _warn(refusal)
        return host
    return replace(host, apparmor_profile=PROFILE_NAME)


def profile_of(config: ContainerConfig, host: Host) -> str:
    """Return the profile for a container's main process; empty without AppArmor."""
    if not host.apparmor_profile:
        return ""
    if config.apparmor_profile:
        return config.apparmor_profile
    return UNCONFINED if config.privileged else host.apparmor_profile


def _warn(reason: str) -> None:
    # The command imports this module to validate stacks, and a log would slow down its start.
    import structlog

    structlog.get_logger(__name__).warning("containers run without an AppArmor profile", reason=reason)
