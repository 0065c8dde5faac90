"""The commands that have a host load the nftables rules of `shoal fleet` at boot, and no others. Pure.

The host's nftables service is never enabled: its file may have rules that nobody has loaded for years.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence

# Shoal's own tables. Not in /etc/shoal, which a purge removes: nftables would then load none of the host's rules.
TABLES_FILE = "/etc/shoal-fleet.nft"
# A script, since only a script can leave out the rules for a chain of the administrator that isn't there.
LOADER = "/etc/shoal-fleet.sh"
LOAD_RULES = f"/bin/sh {LOADER}"
# with this, the script changes no file
TRIAL_FLAG = "--trial"
UNIT = "shoal-fleet-firewall.service"
FILTER_TABLE = "inet fleet_ports"
# The rules in the administrator's chains, for an `nft -f nftables.conf` by hand. They name those chains, which makes a
# later definition of them fail. So no boot sees this file, and a pattern that matches nothing is no error to nft.
_RELOAD_FILE, _RELOAD_PATTERN = "/run/shoal-fleet-admissions.nft", "/run/shoal-fleet-admissions*.nft"
FIND_NFTABLES_CONF = "conf=/etc/sysconfig/nftables.conf; [ -e $conf ] || conf=/etc/nftables.conf"
_HEADING = "# Written by `shoal fleet up --firewall`, which overwrites changes."
_UNIT_LINES = (
    "[Unit]",
    "Description=Firewall of shoal fleet",
    "DefaultDependencies=no",
    "After=nftables.service local-fs.target",
    "Wants=network-pre.target",
    "Before=network-pre.target",
    "[Service]",
    "Type=oneshot",
    "RemainAfterExit=yes",
    f"ExecStart={LOAD_RULES}",
    "[Install]",
    "WantedBy=sysinit.target",
)
# for a service that loads another file, or whose file a tool of the administrator overwrites
_DROP_IN_FOLDER = "/etc/systemd/system/nftables.service.d"
_DROP_IN_LINES = (
    "[Service]",
    f"ExecStartPre=-/bin/rm -f {_RELOAD_FILE}",
    f"ExecStartPost=-{LOAD_RULES}",
    f"ExecReload=-{LOAD_RULES}",
)
# That file usually begins with `flush ruleset`. Whoever loads it gets our rules back in the same transaction.
_INCLUDE = f"""{FIND_NFTABLES_CONF}
if [ -e $conf ]; then
    grep -q '^[^#]*{TABLES_FILE}' $conf || printf '\\ninclude "%s"\\n' {TABLES_FILE} >>$conf
    sync $conf
fi"""


def boot_script(
    loading: Sequence[str], own_tables: Sequence[str], admissions: Mapping[str, Sequence[str]], *, is_included: bool
) -> str:
    """Return what stores the rules, and has them loaded at boot and after a reload.

    `loading`: commands of the shell. `own_tables`, and `admissions` by their chain: the same rules as commands of nft.
    `is_included`: whether nftables.conf gets a line for them.
    """
    preparing = "\n".join(_preparing_reloads(admissions))
    loader = [
        "PATH=$PATH:/usr/sbin:/sbin; status=0",
        *(f"{command} || status=1" for command in loading),
        f'[ "$1" != {TRIAL_FLAG} ] || exit $status',
        preparing,
        "exit $status",
    ]
    files = {
        LOADER: loader,
        TABLES_FILE: [*own_tables, f'include "{_RELOAD_PATTERN}"'],
        f"/etc/systemd/system/{UNIT}": _UNIT_LINES,
        f"{_DROP_IN_FOLDER}/shoal-fleet.conf": _DROP_IN_LINES,
    }
    writing = [replacing(path, printed([_HEADING, *lines])) for path, lines in files.items()]
    enabling = f"if [ -d /run/systemd/system ]; then systemctl enable --quiet {UNIT}; sync -f /etc; fi"
    return "\n".join([f"mkdir -p {_DROP_IN_FOLDER}", *writing, *[_INCLUDE] * is_included, preparing, enabling])


def _preparing_reloads(admissions: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """Yield what keeps the rules for the chains that nftables.conf has, if that file still loads with them."""
    yield f"{FIND_NFTABLES_CONF}; rm -f {_RELOAD_FILE}"
    for chain, lines in admissions.items():
        has_chain = f"""printf 'include "%s"\\nadd rule {chain} counter\\n' $conf | nft --check -f - 2>/dev/null"""
        yield f"if {has_chain}; then {printed(lines)} >>{_RELOAD_FILE}; fi"
    yield f"nft --check -f $conf 2>/dev/null || rm -f {_RELOAD_FILE}"


def printed(lines: Iterable[str]) -> str:
    """Return a command that prints lines."""
    return shlex.join(["printf", r"%s\n", *lines])


def replacing(path: str, command: str) -> str:
    """Return what replaces a file by a command's output, completely or not at all."""
    return f"{command} >{path}.new; sync {path}.new; mv {path}.new {path}"
