"""Generates manual pages from the commands: `shoal-service-create(1)` and so on, and `shoald(8)`."""

from __future__ import annotations

from collections.abc import Iterator

import click

from shoal import __version__

HELP_WIDTH = 100


def walk(command: click.Command, name: str, parent: click.Context | None = None) -> Iterator[click.Context]:
    """Yield the contexts of a command and all its subcommands, groups first."""
    context = click.Context(command, info_name=name, parent=parent, terminal_width=HELP_WIDTH)
    yield context
    if isinstance(command, click.Group):
        for below in command.list_commands(context):
            found = command.get_command(context, below)
            assert found is not None, f"{name} lists {below}"
            yield from walk(found, below, context)


def make_manual() -> dict[str, str]:
    """Return all manual pages by path in a `man` directory, such as `man1/shoal-service-create.1`."""
    from shoal.cli.main import shoal
    from shoal.daemon.main import main as shoald

    pages = {"man8/shoald.8": _page(next(walk(shoald, "shoald")), 8, "shoal(1)")}
    for context in walk(shoal, "shoal"):
        group = context.parent.command_path.replace(" ", "-") + "(1)" if context.parent else "shoald(8)"
        pages[f"man1/{context.command_path.replace(' ', '-')}.1"] = _page(context, 1, group)
    return pages


def _page(context: click.Context, section: int, see_also: str) -> str:
    """Return a page with the text of the help, which is already laid out in columns."""
    title = context.command_path.replace(" ", "-")
    summary = (context.command.help or context.command.get_short_help_str()).strip().splitlines()[0].rstrip(".")
    usage, _, rest = context.get_help().partition("\n")
    return "\n".join(
        (
            f'.TH {_escape(title).upper()} {section} "" "Shoal {__version__}" "Shoal"',
            ".SH NAME",
            f"{_escape(title)} \\- {_escape(summary)}",
            ".SH SYNOPSIS",
            _escape(usage.partition(":")[2].strip()),
            ".SH DESCRIPTION",
            ".nf",
            *(_escape(line) for line in rest.strip("\n").splitlines()),
            ".fi",
            ".SH SEE ALSO",
            _escape(see_also),
            "",
        )
    )


def _escape(text: str) -> str:
    """Escape text for roff, where backslashes, dashes, and dots or quotes at the beginning of a line are special."""
    escaped = text.replace("\\", "\\e").replace("-", "\\-")
    return f"\\&{escaped}" if escaped.startswith((".", "'")) else escaped
