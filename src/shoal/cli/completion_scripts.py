"""The scripts by which shells complete commands, flags and names."""

from __future__ import annotations

from click.shell_completion import get_completion_class

from shoal.errors import InvalidArgument

SHELLS = ("bash", "fish", "zsh")
VARIABLE = "_SHOAL_COMPLETE"


def make_script(shell: str) -> str:
    """Return a shell's completion script. Raises InvalidArgument for an unsupported shell."""
    from shoal.cli.main import shoal

    kind = get_completion_class(shell) if shell in SHELLS else None
    if kind is None:
        raise InvalidArgument(f'shell "{shell}" is not supported: use one of {", ".join(SHELLS)}')
    return kind(shoal, {}, "shoal", VARIABLE).source()
