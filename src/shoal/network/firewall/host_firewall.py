"""Makes the host's own firewall accept the containers' packets: nftables, both variants of iptables, and firewalld.

accept_rules.py decides what is missing. This runs programs of the host, which may take seconds: `open` and `close`
belong in a thread that nothing else waits for, in the daemon's network namespace.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import threading
from collections.abc import Callable
from pathlib import Path

import structlog

from shoal.errors import Unavailable
from shoal.model.base import replace
from shoal.network.firewall import accept_rules
from shoal.network.firewall.accept_rules import FORWARD, INPUT, AcceptRule, Item
from shoal.network.firewall.firewalld import Firewalld
from shoal.network.kernel import nft, programs
from shoal.network.settings import KernelNames, NetworkSettings

_log = structlog.get_logger(__name__)

COMMAND_SECONDS = 60.0
# how long a start or a request waits for the programs
PROMPT_SECONDS = 15.0
LOCK_SECONDS = "10"
PROGRAMS = {4: "iptables", 6: "ip6tables"}
# the tables of legacy iptables in this namespace, which nftables does not show
LEGACY_TABLES = {4: Path("/proc/thread-self/net/ip_tables_names"), 6: Path("/proc/thread-self/net/ip6_tables_names")}
NFTABLES, LEGACY = "nf_tables", "legacy"
HOOKS_OF_VERSION = {4: (INPUT, FORWARD), 6: (INPUT, FORWARD)}


class HostFirewall:
    """Adds this node's accepting rules to the host's firewall, and removes them."""

    def __init__(self, names: KernelNames, settings: NetworkSettings) -> None:
        self._names = names
        self._settings = settings
        self._firewalld = Firewalld((names.host_link, f"{names.open_links}+"))
        self._needs = accept_rules.USUAL_NEEDS
        self._last_error = ""
        self._lock = threading.Lock()

    async def update(self) -> bool:
        """Run `open` in a thread or, if the setting is off, `close`."""
        return await asyncio.to_thread(self.open if self._settings.opens_firewall else self.close)

    async def update_promptly(self) -> None:
        """Update, but leave a slow program to go on in its thread: the watcher looks again."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PROMPT_SECONDS):
                await self.update()

    async def include_named_links(self) -> None:
        """Accept the packets of links whose names users have chosen, too."""
        await self._include(replace(self._needs, has_named_links=True))

    async def include_gateway(self) -> None:
        """Accept the clients of routes, too."""
        await self._include(replace(self._needs, has_gateway=True))

    async def _include(self, needs: accept_rules.FirewallNeeds) -> None:
        if needs != self._needs:
            self._needs = needs
            await self.update_promptly()

    def open(self) -> bool:
        """Add the accepting rules that are missing. False: it failed and should be tried again."""
        return self._locked(self._open)

    def close(self) -> bool:
        """Remove this node's rules from chains that belong to others. False: it failed and should be tried again."""
        return self._locked(self._close)

    def _locked(self, work: Callable[[], bool]) -> bool:
        with self._lock:
            try:
                is_done = work()
            except Unavailable as error:
                if error.message != self._last_error:
                    _log.error("could not change the host's firewall for the containers", reason=error.message)
                self._last_error = error.message
                return False
            self._last_error = ""
            return is_done

    def _open(self) -> bool:
        ruleset = read_ruleset(self._settings.nft_command)
        self._open_nftables(ruleset)
        for version in PROGRAMS:
            if has_legacy_rules(version):
                for hook in HOOKS_OF_VERSION[version]:
                    self._open_iptables(version, LEGACY, hook)
        return self._firewalld.open(ruleset)

    def _close(self) -> bool:
        ruleset = read_ruleset(self._settings.nft_command)
        removal = accept_rules.render_removal(accept_rules.own_rules(ruleset, self._names))
        if removal:
            nft.load(self._settings.nft_command, removal)
        for version, hooks in HOOKS_OF_VERSION.items():
            family = "ip" if version == 4 else "ip6"
            has_table = any(
                item.get("table", {}).get("family") == family and item["table"]["name"] == accept_rules.IPTABLES_TABLE
                for item in ruleset
            )
            for kind, is_used in ((NFTABLES, has_table), (LEGACY, has_legacy_rules(version))):
                for hook in hooks if is_used else ():
                    self._close_iptables(version, kind, hook)
        return self._firewalld.close(ruleset)

    def _open_nftables(self, ruleset: list[Item]) -> None:
        native = []
        for chain in accept_rules.chains_to_open(ruleset):
            version = 4 if chain.family == "ip" else 6
            # a chain of iptables gets rules that iptables can list, save and restore
            if not (chain.is_of_iptables and self._open_iptables(version, NFTABLES, chain.hook)):
                native.append(chain)
        text = accept_rules.render_accept_rules(self._names, native, self._needs)
        if text:
            nft.load(self._settings.nft_command, text)
            _log.info("added accepting rules to the host's firewall", rules=text.splitlines())

    def _open_iptables(self, version: int, kind: str, hook: str) -> bool:
        """Add the missing rules with the `iptables` program of this kind. False: the host has none."""
        program = find_program(version, kind)
        if program is None:
            return False
        wanted = accept_rules.needed_rules(self._names, hook, version, self._needs)
        if not wanted:
            return True
        listed = _run(program, "-w", LOCK_SECONDS, "-S", hook.upper())
        if kind == LEGACY and listed.strip() == f"-P {hook.upper()} ACCEPT":
            return True
        position = accept_rules.insert_position(listed)
        for rule in accept_rules.missing_rules(listed, wanted):
            _run(program, "-w", LOCK_SECONDS, "-I", hook.upper(), position, *rule.iptables, "-j", "ACCEPT")
            _log.info("added an accepting rule to the host's firewall", program=program, rule=rule.line)
        return True

    def _close_iptables(self, version: int, kind: str, hook: str) -> None:
        program = find_program(version, kind)
        if program is not None:
            listed = _run(program, "-w", LOCK_SECONDS, "-S", hook.upper()).splitlines()
            for rule in _occurrences(
                accept_rules.needed_rules(self._names, hook, version, accept_rules.ALL_NEEDS), listed
            ):
                _run(program, "-w", LOCK_SECONDS, "-D", hook.upper(), *rule.iptables, "-j", "ACCEPT")


def _occurrences(rules: tuple[AcceptRule, ...], listed: list[str]) -> list[AcceptRule]:
    """Return each rule as often as it is listed."""
    return [rule for rule in rules for line in listed if line == rule.line]


def read_ruleset(nft_command: str) -> list[Item]:
    """Return the objects in this namespace's nftables, without the elements of sets. Raises Unavailable."""
    response = json.loads(_run(nft_command, "--json", "--terse", "list", "ruleset") or "{}")
    found: list[Item] = response.get("nftables", [])
    return found


def has_legacy_rules(version: int) -> bool:
    """Tell whether legacy iptables has a filter table here. Running its program to find out would create one."""
    try:
        return accept_rules.IPTABLES_TABLE in LEGACY_TABLES[version].read_text().split()
    except OSError:
        return False


def find_program(version: int, kind: str) -> str | None:
    """Return the `iptables` program for a version of IP that writes this kind of rules, None if the host has none."""
    base = PROGRAMS[version]
    named = f"{base}-{'nft' if kind == NFTABLES else 'legacy'}"
    if shutil.which(named) is not None:
        return named
    if shutil.which(base) is None:
        return None
    # versions before 1.8 know one kind only and do not mention it
    is_nftables = NFTABLES in _run(base, "--version")
    return base if is_nftables == (kind == NFTABLES) else None


def _run(*command: str) -> str:
    return programs.run(command, COMMAND_SECONDS)
