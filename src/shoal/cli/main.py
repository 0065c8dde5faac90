"""The `shoal` command: finds and imports the subcommand, and turns errors into messages and exit codes."""

from __future__ import annotations

import errno
import os
import re
import sys
from typing import NoReturn

import click

from shoal import __version__
from shoal.cli.catalogue import TOP
from shoal.cli.grammar import EXIT_FAILED, EXIT_USAGE, NEGATION, LazyGroup, WrongWords
from shoal.errors import InvalidArgument, ShoalError

MAX_ERROR_LINE_CHARACTERS = 4000
EXIT_INTERRUPTED = 130
MAX_QUOTED_CHARACTERS = 60
# how Python keeps the bytes of an argument that aren't UTF-8
_UNDECODED_BYTE = re.compile("[\udc80-\udcff]")

COMMANDS: dict[str, tuple[str, str]] = {
    "swarm": ("shoal.cli.commands.swarm:swarm", "Manage the swarm: create, join, change, leave"),
    "node": ("shoal.cli.commands.node:node", "Manage the swarm's nodes"),
    "service": ("shoal.cli.commands.service:service", "Manage services"),
    "route": ("shoal.cli.commands.route:route", "Show the names that the swarm answers for by HTTPS"),
    "network": ("shoal.cli.commands.network:network", "Manage networks"),
    "secret": ("shoal.cli.commands.payload:secret", "Manage secrets"),
    "config": ("shoal.cli.commands.payload:config", "Manage configs"),
    "plugin": ("shoal.cli.commands.plugin:plugin", "Manage this node's plugins"),
    "volume": ("shoal.cli.commands.volume:volume", "Manage volumes"),
    "stack": ("shoal.cli.commands.stack:stack", "Manage stacks, which are deployed from Compose files"),
    "env": ("shoal.cli.commands.env:env", "Manage the variables that the swarm keeps in place of a stack's .env"),
    "deploy": ("shoal.cli.commands.stack_deploy:deploy_safely", "Build and deploy this project"),
    "rollback": ("shoal.cli.commands.stack_history:rollback", "Return to the last deployment that was live"),
    "fleet": ("shoal.cli.commands.fleet:fleet", "Create and upgrade a swarm over SSH"),
    "migrate": ("shoal.cli.commands.migrate:migrate", "Move a running Docker Swarm to Shoal"),
    "lab": ("shoal.cli.commands.lab:lab", "Run a swarm of several nodes on this machine"),
    "dashboard": ("shoal.cli.commands.dashboard:dashboard", "Show the swarm live in a web page"),
    "status": ("shoal.cli.commands.status:status", "Show what in the swarm needs a person"),
    "finding": ("shoal.cli.commands.finding:finding", "Silence or accept what `shoal status` lists"),
    "token": ("shoal.cli.commands.token:token", "Manage tokens, which limit a client to a role and to stacks"),
    "audit": ("shoal.cli.commands.token:audit", "Show who changed what, ran a command in a task, or was refused"),
    "doctor": ("shoal.cli.commands.doctor:doctor", "Diagnose this node and its connections"),
    "completion": ("shoal.cli.commands.completion:completion", "Print a shell's completion script"),
    "install": ("shoal.cli.commands.install:install", "Install shoald as a service on this host"),
    "uninstall": ("shoal.cli.commands.install:uninstall", "Remove the service; data stays"),
    "context": ("shoal.cli.commands.context:context", "Create a context for the docker command that points to Shoal"),
    "info": ("shoal.cli.commands.system:info", "Show information about the daemon and its swarm"),
    "version": ("shoal.cli.commands.system:version", "Show the versions of the command and the daemon"),
    "container": ("shoal.cli.commands.container:container", "Manage containers"),
    "image": ("shoal.cli.commands.image:image", "Manage this node's images"),
    "system": ("shoal.cli.commands.system:system", "Manage the daemon"),
    "events": ("shoal.cli.commands.events:events", "Show events as they happen"),
    "inspect": ("shoal.cli.commands.inspect:inspect", "Show details of objects of any kind"),
    "login": ("shoal.cli.commands.login:login", "Log in to a registry"),
    "logout": ("shoal.cli.commands.login:logout", "Forget the login of a registry"),
    **TOP,
}
DAILY = {
    "deploy": "Build and deploy this project, and undo that if it fails",
    "status": "Show what needs a person; with --since 12h, also what has happened",
    "stack logs": "Read the logs of a stack's services",
    "rollback": "Return to the last deployment that was live",
    "service run": "Run a one-off command, such as a migration",
    "volume backup": "Back up a volume now",
    "volume restore": "Bring a volume back from a backup",
}
# headings of the help, as in docker's
SECTIONS = {
    "Swarm Commands": (
        "audit",
        "config",
        "dashboard",
        "deploy",
        "env",
        "finding",
        "node",
        "rollback",
        "route",
        "secret",
        "service",
        "stack",
        "status",
        "swarm",
        "token",
    ),
    "Management Commands": ("container", "context", "image", "network", "plugin", "system", "volume"),
    "Host and Lab Commands": ("completion", "doctor", "fleet", "install", "lab", "migrate", "uninstall"),
}


@click.group(
    cls=LazyGroup,
    lazy=COMMANDS,
    sections=SECTIONS,
    daily=DAILY,
    context_settings={"help_option_names": ["--help"]},
    help="Manage a swarm of containers.",
)
@click.option(
    "-H", "--host", metavar="string", help="Daemon to connect to: unix:///path, tcp://address:port or ssh://user@host"
)
@click.option("--tls", is_flag=True, default=None, help="Use TLS without verifying the daemon")
@click.option("--tlsverify", is_flag=True, default=None, help="Use TLS and verify the daemon")
@click.option(
    "--tlscacert", metavar="string", help="CA certificate that signed the daemon's (default ~/.docker/ca.pem)"
)
@click.option("--tlscert", metavar="string", help="Client certificate (default ~/.docker/cert.pem)")
@click.option("--tlskey", metavar="string", help="Client key (default ~/.docker/key.pem)")
@click.version_option(__version__, "-v", "--version", prog_name="shoal")
def shoal(**given: object) -> None:
    """Accept the flags in front of the command; `session.connect` reads them."""
    del given


def main(arguments: list[str] | None = None) -> NoReturn:
    """Run a command line and exit: 0 success, 1 refused or failed, 125 invalid flag, 130 interrupted."""
    words = sys.argv[1:] if arguments is None else arguments
    try:
        _refuse_other_encodings(words)
        shoal.main(args=arguments, prog_name="shoal", standalone_mode=False)
    except click.exceptions.NoArgsIsHelpError as error:
        # like docker, show the help of a group that is called without a command
        click.echo(error.format_message(), err=True)
    except click.UsageError as error:
        click.echo(_usage_text(error), err=True)
        # like docker, tell an invalid flag from a wrong number of arguments
        sys.exit(EXIT_FAILED if isinstance(error, WrongWords) else EXIT_USAGE)
    except click.ClickException as error:
        click.echo(error.format_message(), err=True)
        sys.exit(EXIT_FAILED)
    except (click.Abort, KeyboardInterrupt):
        sys.exit(EXIT_INTERRUPTED)
    except ShoalError as error:
        click.echo(_error_text(error, words), err=True)
        sys.exit(EXIT_FAILED)
    except UnicodeEncodeError:
        # a local file's name is fine until it has to be sent
        if (word := next(filter(_UNDECODED_BYTE.search, words), None)) is None:
            raise
        click.echo(_encoding_text(word), err=True)
        sys.exit(EXIT_FAILED)
    except BrokenPipeError:
        # the reader has closed our output, as `head` does
        sys.stderr.close()
        sys.exit(EXIT_FAILED)
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        click.echo(
            f"{error.filename or 'a file'} can't be written: this machine's disk is full; make room there", err=True
        )
        sys.exit(EXIT_FAILED)
    sys.exit(0)


def _refuse_other_encodings(words: list[str]) -> None:
    """Only the name of a local file may have any bytes. Raises InvalidArgument."""
    for word in filter(_UNDECODED_BYTE.search, words):
        path = word.partition("=")[2] if word.startswith("-") else word
        is_new_file = "/" in path and os.path.isdir(os.path.dirname(path))  # noqa: PTH112, PTH120 - pathlib is slow to import
        if not is_new_file and not os.path.lexists(path):
            raise InvalidArgument(_encoding_text(word))


def _encoding_text(word: str) -> str:
    shown = repr(os.fsencode(word[:MAX_QUOTED_CHARACTERS])).removeprefix("b")
    return f"the argument {shown} is not text in UTF-8: set your terminal to UTF-8, or convert it with iconv"


def _error_text(error: ShoalError, words: list[str]) -> str:
    from shoal.cli.refusals import with_typed_flags
    from shoal.cli.screen import RED, paint
    from shoal.client.connection import REFUSAL, RemoteError

    text = with_typed_flags(error.text if isinstance(error, RemoteError) else error.message, words)
    # an error may quote a value of any length, and ends with its remedy
    half = MAX_ERROR_LINE_CHARACTERS // 2
    text = "\n".join(line if len(line) <= 2 * half else f"{line[:half]}…{line[-half:]}" for line in text.split("\n"))
    # commands that take several names may have failed for more than one
    return text.replace(REFUSAL, paint(REFUSAL, RED, sys.stderr))


def _usage_text(error: click.UsageError) -> str:
    message = error.format_message()
    if isinstance(error, click.NoSuchOption):
        import difflib

        # click also knows the hidden negations of switches
        known = [name for name in error.possibilities or () if not name.startswith(NEGATION)]
        near = difflib.get_close_matches(error.option_name, known, n=1)
        message = f"unknown flag: {error.option_name}.{f' Did you mean {near[0]}?' if near else ''}"
    path = error.ctx.command_path if error.ctx is not None else "shoal"
    return f"{message}\nSee '{path} --help'."


if __name__ == "__main__":
    main()
