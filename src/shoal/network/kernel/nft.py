"""Whole nftables rulesets, as text for the program `nft`. Small changes are made without it, by nfnetlink.py."""

from __future__ import annotations

from collections.abc import Collection

from shoal.network.kernel import programs

NFT_TIMEOUT_SECONDS = 60.0
# matches the packets in which the two ends of a TCP connection announce their largest segments
HANDSHAKE = "tcp flags & (syn | rst) == syn"
# followed by a size; the kernel never raises the announced one
LIMIT_SEGMENTS = "tcp option maxseg size set"


def load(command: str, ruleset: str, check_only: bool = False) -> None:
    """Load a ruleset in one transaction, into the network namespace of the calling thread.

    Args:
        command: the program.
        ruleset: in its language.
        check_only: change nothing.

    Raises:
        Unavailable: nft refuses the ruleset, or cannot be run.
    """
    programs.run([command, *(["--check"] if check_only else []), "-f", "-"], NFT_TIMEOUT_SECONDS, stdin=ruleset)


def delete_table(family: str, table: str) -> str:
    """Return the commands that delete a table whether or not it exists: they make it first."""
    return f"table {family} {table} {{\n}}\ndelete table {family} {table}\n"


def replace_table(family: str, table: str, body: str) -> str:
    """Return the commands that make a table, in the place of any there may be."""
    return f"{delete_table(family, table)}table {family} {table} {{\n{body}}}\n"


def elements(entries: Collection[str]) -> str:
    """Return the line with the elements of a set or map; nothing for an empty one, as nft knows no empty braces."""
    return f"    elements = {{ {', '.join(entries)} }}\n" if entries else ""


def nat_chains(hook: str, priority: int, rules: str, name: str = "") -> str:
    """Return a chain that translates addresses, and a copy with the next priority for what the first has missed.

    A transaction is atomic, but a packet's way through a chain isn't: it keeps the rules that it began with, while
    each lookup sees the current elements (nft_do_chain and nft_lookup_eval in Linux). So a change can leave it with an
    old rule whose map is already empty, and its flow untranslated for good. The copy begins with the new rules. Only
    the first packets of flows that are still untranslated reach it. Without a `name`, the hook's is used.
    """
    name = name or hook
    return "".join(
        f"  chain {chain} {{\n    type nat hook {hook} priority {number}; policy accept;\n{rules}  }}\n"
        for chain, number in ((name, priority), (f"{name}_again", priority + 1))
    )
