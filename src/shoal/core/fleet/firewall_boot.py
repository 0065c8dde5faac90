"""The commands that have a host load the nftables rules of `shoal fleet` at boot, and no others. Pure.

The host's nftables service is never enabled: its file may have rules that nobody has loaded for years.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence

# Shoal's own tables. Not in /etc/shoal, which a purge removes: nftables would then load none of the host's rules.
TABLES_FILE = "/etc/shoal-fleet.nft"
# The rules in the administrator's tables, which only make sense right after those have been loaded.
ADMISSIONS_FILE = "/etc/shoal-fleet-admissions.nft"
UNIT = "shoal-fleet-firewall.service"
LOAD_TABLES = f"/usr/sbin/nft -f {TABLES_FILE}"
FIND_NFTABLES_CONF = "conf=/etc/sysconfig/nftables.conf; [ -e $conf ] || conf=/etc/nftables.conf"
_HEADING = "# Written by `shoal fleet up --firewall`, which overwrites changes."
_UNIT_LINES = (
    "[Unit]",
    "Description=Firewall of shoal fleet",
    "DefaultDependencies=no",
    "After=nftables.service",
    "Wants=network-pre.target",
    "Before=network-pre.target",
    "[Service]",
    "Type=oneshot",
    "RemainAfterExit=yes",
    f"ExecStart={LOAD_TABLES}",
    "[Install]",
    "WantedBy=sysinit.target",
)
# for a service that loads another file, or whose file a tool of the administrator overwrites
_DROP_IN_FOLDER = "/etc/systemd/system/nftables.service.d"
_DROP_IN_LINES = ("[Service]", f"ExecStartPost=-{LOAD_TABLES}", f"ExecReload=-{LOAD_TABLES}")
# That file usually begins with `flush ruleset`. Whoever loads it gets our rules back in the same transaction.
_INCLUDE = f"""{FIND_NFTABLES_CONF}
if [ -e $conf ]; then
    grep -q '^[^#]*{TABLES_FILE}' $conf || printf '\\ninclude "%s"\\n' {TABLES_FILE} >>$conf
    grep -q '^[^#]*{ADMISSIONS_FILE}' $conf ||
        sed -i --follow-symlinks '\\|^[^#]*{TABLES_FILE}|a include "{ADMISSIONS_FILE}"' $conf
    sync $conf
fi"""


def boot_script(own_tables: Sequence[str], admissions: Sequence[str]) -> str:
    """Return what stores two lists of commands of nft, and has them loaded at boot and after a reload."""
    files = {
        ADMISSIONS_FILE: admissions,
        TABLES_FILE: own_tables,
        f"/etc/systemd/system/{UNIT}": _UNIT_LINES,
        f"{_DROP_IN_FOLDER}/shoal-fleet.conf": _DROP_IN_LINES,
    }
    writing = [replacing(path, printed([_HEADING, *lines])) for path, lines in files.items()]
    enabling = f"if [ -d /run/systemd/system ]; then systemctl enable --quiet {UNIT}; sync -f /etc; fi"
    return "\n".join([f"mkdir -p {_DROP_IN_FOLDER}", *writing, _INCLUDE, enabling])


def printed(lines: Iterable[str]) -> str:
    """Return a command that prints lines."""
    return shlex.join(["printf", r"%s\n", *lines])


def replacing(path: str, command: str) -> str:
    """Return what replaces a file by a command's output, completely or not at all."""
    return f"{command} >{path}.new; sync {path}.new; mv {path}.new {path}"
