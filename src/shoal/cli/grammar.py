"""Commands, groups and flags in Docker's style, based on click. Commands are imported when they are called.

A flag is a line of a table (`flag`), so that a command's flags read like the reference. Flags that are not
given are None, or an empty tuple for lists, and nothing is sent for them. Rarely needed modules are imported
where they are used, here and in `session`, to keep commands fast to start (`bench/command_start.py`).
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Any

import click

from shoal.cli.catalogue import OTHER_WAYS, WAYS_FOR_PROJECTS
from shoal.errors import ShoalError

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

EXIT_USAGE = 125  # like docker for an invalid flag
EXIT_FAILED = 1
HELP_COLUMN_GAP = 3
NEGATION = "--not-"
# beginning of click's message for surplus arguments
EXTRA_WORDS = "Got unexpected extra argument"
# elsewhere the command is only a client
LINUX_ONLY = ("shoal.cli.commands.lab", "shoal.cli.commands.install")
_TRUE = {"1", "t", "true"}
_FALSE = {"0", "f", "false"}

Parse = Callable[[str], Any]


class WrongWords(click.UsageError):
    """An unknown command, or a wrong number of arguments."""


class Value(click.ParamType[Any]):
    """A value with its own syntax; `parse` raises ValueError or ShoalError for an invalid one.

    `allowed`: the possible values, empty if there are too many to list.
    """

    def __init__(self, name: str, parse: Parse) -> None:
        self.name = name
        self.allowed: tuple[str, ...] = parse.allowed if isinstance(parse, OneOf) else ()
        self._parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse the text."""
        if not isinstance(value, str):
            return value
        try:
            return self._parse(value)
        except (ValueError, ShoalError) as error:
            flag = max(param.opts, key=len) if param is not None else self.name
            raise click.UsageError(f'invalid argument "{value}" for "{flag}" flag: {error}', ctx) from None


class OneOf:
    """Parses one of a few words, which the shell completes."""

    def __init__(self, *allowed: str) -> None:
        self.allowed = allowed

    def __call__(self, text: str) -> str:
        """Return `text`. Raises ValueError for any other word."""
        if text not in self.allowed:
            raise ValueError(f"use one of {', '.join(self.allowed)}")
        return text


def flag(
    name: str,
    word: str = "",
    text: str = "",
    *,
    short: str = "",
    parse: Parse | None = None,
    many: bool = False,
    default: str = "",
) -> Callable[[Any], Any]:
    """Return a decorator that adds a flag.

    Args:
        name: including the dashes, such as `--replicas`.
        word: the type shown in help; empty for a switch, which also takes `=true` and `=false`.
        text: the help text.
        short: short form, including the dash.
        parse: converts the text; None keeps it.
        many: can be given several times.
        default: only for the help text; a flag that isn't given is None.
    """
    shown = f"{text} (default {default})" if default else text
    names = [name, *([short] if short else [])]
    if not word:
        declaration = f"{name}/{NEGATION}{name.removeprefix('--')}"
        extra = [short] if short else []
        return click.option(declaration, *extra, default=None, help=shown)
    kind = Value(word, parse or (check_filter if word == "filter" else str))
    return click.option(*names, type=kind, metavar=word, multiple=many, help=shown)


def check_filter(text: str) -> str:
    """Return a filter unchanged. Raises ValueError if it is invalid."""
    from shoal.language.values import parse_filters

    parse_filters([text])
    return text


def flags(*added: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Return a decorator that adds several flags."""

    def add(function: Any) -> Any:
        for one in reversed(added):
            function = one(function)
        return function

    return add


class DockerCommand(click.Command):
    """A command with Docker's help layout; `usage` is the line after the command's name."""

    def __init__(self, *arguments: Any, usage: str = "", **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self.usage = usage

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Separate flags from arguments."""
        rewritten = self._rewrite_switches(ctx, args)
        try:
            return super().parse_args(ctx, rewritten)
        except click.MissingParameter as error:
            if not isinstance(error.param, click.Argument):
                raise
        except click.UsageError as error:
            if type(error) is not click.UsageError or not error.message.startswith(EXTRA_WORDS):
                raise
        message = f"'{ctx.command_path}' {self._words_text()}"
        if way := WAYS_FOR_PROJECTS.get(ctx.command_path):
            message += f"\n{way}"
        raise WrongWords(f"{message}\n\nUsage:  {ctx.command_path} {self.usage}".rstrip() + "\n", ctx)

    def _words_text(self) -> str:
        """Describe the expected number of arguments."""
        words = [param for param in self.params if isinstance(param, click.Argument)]
        least = sum(word.required for word in words)
        most = None if any(word.nargs < 0 for word in words) else len(words)
        if most == 0:
            return "accepts no arguments"
        if most is None:
            return f"requires at least {least} argument{'' if least == 1 else 's'}"
        span = str(most) if least == most else f"{least} to {most}" if least else f"at most {most}"
        return f"requires {span} argument{'' if most == 1 else 's'}"

    def _rewrite_switches(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Rewrite switches such as `--detach=false` for click."""
        switches = {
            opt for param in self.params if isinstance(param, click.Option) and param.is_flag for opt in param.opts
        }
        written: list[str] = []
        for position, arg in enumerate(args):
            if arg == "--" or (not ctx.allow_interspersed_args and _is_first_argument(self, args, position)):
                return [*written, *args[position:]]
            name, found, value = arg.partition("=")
            if not found or name not in switches:
                written.append(arg)
            elif value.lower() in _TRUE:
                written.append(name)
            elif value.lower() in _FALSE:
                written.append(NEGATION + name.removeprefix("--"))
            else:
                raise click.UsageError(f'invalid argument "{value}" for "{name}" flag: use true or false', ctx)
        return written

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the help in Docker's layout."""
        from shoal.cli.examples import EXAMPLES

        formatter.write(f"Usage:  {ctx.command_path} {self.usage}".rstrip() + f"\n\n{self.help or ''}\n")
        _write_aliases(ctx, formatter)
        _write_options(self, formatter)
        if example := EXAMPLES.get(ctx.command_path.partition(" ")[2]):
            formatter.write(f"\nExample:\n  {example}\n")

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete flags, without the hidden negations of switches."""
        return [item for item in super().shell_complete(ctx, incomplete) if not item.value.startswith(NEGATION)]

    def make_context(self, *arguments: Any, **keywords: Any) -> click.Context:
        """Create the context. Completion of names is only set up when the shell asks for it."""
        if keywords.get("resilient_parsing"):
            from shoal.cli.completion import add_offers

            add_offers(self)
        return super().make_context(*arguments, **keywords)


def _is_first_argument(command: click.Command, args: list[str], position: int) -> bool:
    """Whether the word at `position` is an argument rather than a flag's value: the command's own flags end there."""
    if args[position].startswith("-") and args[position] != "-":
        return False
    before = args[position - 1] if position else ""
    if not before.startswith("-") or "=" in before:
        return True
    takers = [
        opt
        for param in command.params
        if isinstance(param, click.Option) and not param.is_flag and not param.count
        for opt in param.opts
    ]
    if before.startswith("--"):
        return before not in takers
    return f"-{before[-1]}" not in takers


def _write_aliases(ctx: click.Context, formatter: click.HelpFormatter) -> None:
    parent = ctx.parent.command if ctx.parent is not None else None
    if isinstance(parent, LazyGroup):
        names = [alias for alias, name in parent.aliases.items() if name == ctx.info_name]
        if names:
            path = ctx.parent.command_path if ctx.parent is not None else ""
            formatter.write(f"\nAliases:\n  {', '.join(f'{path} {name}' for name in (ctx.info_name or '', *names))}\n")


def _write_options(command: click.Command, formatter: click.HelpFormatter) -> None:
    from shoal.cli.flag_subjects import grouped

    rows = {}
    for param in command.params:
        if isinstance(param, click.Option) and not param.hidden:
            long = max(param.opts, key=len)
            short = next((opt for opt in param.opts if not opt.startswith("--")), "")
            left = f"{short}, " if short else "    "
            word = "" if param.is_flag else f" {param.metavar or param.type.name}"
            rows[long] = f"  {left}{long}{word}", param.help or ""
    width = max((len(left) for left, _ in rows.values()), default=0) + HELP_COLUMN_GAP
    for heading, names in grouped(list(rows)).items():
        formatter.write(f"\n{heading}:\n")
        for left, text in (rows[name] for name in names):
            formatter.write(f"{left.ljust(width)}{text}\n".rstrip() + "\n")


class LazyGroup(click.Group):
    """A group that imports each of its commands only when it is called.

    Args:
        lazy: name → ("module:attribute", one line of help).
        aliases: other name → name.
        sections: heading → names, for the help of a large group; the other commands come last.
        daily: commands of its groups → their help. The help begins with them, and their last words lead to them.
    """

    def __init__(
        self,
        *arguments: Any,
        lazy: dict[str, tuple[str, str]],
        aliases: dict[str, str] | None = None,
        sections: Mapping[str, Collection[str]] | None = None,
        daily: Mapping[str, str] | None = None,
        **keywords: Any,
    ) -> None:
        super().__init__(*arguments, **keywords)
        self._daily = daily or {}
        self._lazy = lazy
        self.aliases = aliases or {}
        self._sections = sections or {}

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of the commands."""
        del ctx
        return sorted(self._lazy)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a command."""
        del ctx
        name = self.aliases.get(cmd_name, cmd_name)
        if name not in self._lazy:
            return None
        module, _, attribute = self._lazy[name][0].partition(":")
        if module in LINUX_ONLY and not sys.platform.startswith("linux"):
            way = "in Lima on macOS, or in WSL on Windows" if name == "lab" else "on a host, or use shoal fleet up"
            raise ShoalError(f"shoal {name} needs Linux: run it {way}")
        command = getattr(importlib.import_module(module), attribute)
        assert isinstance(command, click.Command), "LazyGroup lists only commands"
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find a command. Raises click.UsageError with a suggestion if there is none."""
        name = args[0]
        command = self.get_command(ctx, name)
        if command is None:
            import difflib

            near = [f"`{ctx.command_path} {words}`" for words in self._daily if words.endswith(f" {name}")]
            near += difflib.get_close_matches(name, [*self._lazy, *self.aliases])
            hint = f" Did you mean {near[0]}?" if near else ""
            if way := OTHER_WAYS.get(f"{ctx.info_name} {name}"):
                hint = f" {way}"
            raise WrongWords(f"unknown command: {ctx.command_path} {name}.{hint}", ctx)
        return self.aliases.get(name, name), command, args[1:]

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete commands without importing them."""
        if incomplete.startswith("-"):
            return super().shell_complete(ctx, incomplete)
        from click.shell_completion import CompletionItem

        names = [name for name in self.list_commands(ctx) if name.startswith(incomplete)]
        return [CompletionItem(name, help=self._lazy[name][1]) for name in names]

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the help in Docker's layout."""
        words = "COMMAND" if ctx.parent is not None else "[OPTIONS] COMMAND"
        formatter.write(f"Usage:  {ctx.command_path} {words}\n\n{self.help or ''}\n")
        if self._daily:
            width = max(map(len, self._daily)) + HELP_COLUMN_GAP
            formatter.write("\nDaily Work:\n")
            for name, text in self._daily.items():
                formatter.write(f"  {name.ljust(width)}{text}\n")
        width = max(len(name) for name in self._lazy) + HELP_COLUMN_GAP
        grouped = {name for names in self._sections.values() for name in names}
        for title, names in {**self._sections, "Commands": self._lazy.keys() - grouped}.items():
            formatter.write(f"\n{title}:\n")
            for name in sorted(names):
                formatter.write(f"  {name.ljust(width)}{self._lazy[name][1]}\n")
        _write_options(self, formatter)
        formatter.write(f"\nRun '{ctx.command_path} COMMAND --help' for more information on a command.\n")


def command(name: str, usage: str, text: str, *, flags_end_at_argument: bool = False) -> Callable[[Any], DockerCommand]:
    """Return a decorator that creates a command.

    Args:
        name: its name.
        usage: what follows the name in the usage line.
        text: the help text.
        flags_end_at_argument: everything after the first argument belongs to it, such as a container's command.
    """
    settings = {"help_option_names": ["--help"], "allow_interspersed_args": not flags_end_at_argument}
    return click.command(name, cls=DockerCommand, usage=usage, help=text, context_settings=settings)
