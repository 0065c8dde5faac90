"""Runs commands as root on hosts, through the system's ssh: host keys, agents and jump hosts work as configured."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import IO, TypeVar

import click

from shoal.cli.windows import IS_WINDOWS
from shoal.client.connection import Client
from shoal.client.login_shell import PLAIN_SESSION, login_command, without_greeting
from shoal.client.ssh import CommandDialer, last_lines
from shoal.client.waiting import wait_for
from shoal.core.fleet.hosts import Login, Target, parse_login, parse_target
from shoal.errors import InvalidArgument, ShoalError

COMMAND_SECONDS = 300.0
LOGIN_SECONDS = 300.0
MAX_PARALLEL_HOSTS = 32
HOSTS_VARIABLE = "SHOAL_FLEET"
_OPTIONS = ("ConnectTimeout=60", "ServerAliveInterval=15", "ServerAliveCountMax=8")

Item = TypeVar("Item")
Result = TypeVar("Result")


class Remote:
    """A host. All commands share one connection, whose socket is at `control_path`; Windows's ssh can't."""

    def __init__(self, target: Target, control_path: str) -> None:
        self.target = target
        self.name = target.name
        sharing = ("ControlMaster=auto", "ControlPersist=120", f"ControlPath={control_path}")
        options = _OPTIONS if IS_WINDOWS else (*_OPTIONS, *sharing)
        self._ssh = ["ssh", *PLAIN_SESSION, *(word for option in options for word in ("-o", option))]
        self._user_and_port = ["-l", target.user] if target.user else []
        self._user_and_port += ["-p", str(target.port)] if target.port else []
        self._ssh += self._user_and_port
        self.needs_sudo = False
        self.login = Login()
        self.shoal = self._client("shoald", "shoal")
        self.docker = self._client("Docker", *DOCKER)

    def _client(self, daemon: str, *program: str) -> Client:
        dialer = CommandDialer(lambda: self.command_line(*program, "system", "dial-stdio"), quiet=True)
        return Client(name=f"{daemon} on {self.name}", dialer=dialer)

    def log_in(self) -> None:
        """Open the connection; ssh may ask the user. Raises ShoalError if there is no way to be root."""
        # if root may not log in, the images of clouds print the right user's name instead
        command = self.command_line("sh", "-c", 'echo; id -u; echo "login $SSH_CONNECTION"')
        output = self._run(command, b"", LOGIN_SECONDS, shows_output=True).decode(errors="replace")
        identity, _, connection = output.rpartition("login ")
        self.needs_sudo, self.login = identity.split()[-1:] != ["0"], parse_login(connection)
        if self.needs_sudo:
            try:
                self.run("true")
            except ShoalError as error:
                raise ShoalError(
                    f"{error.message}\n{self.name}: log in as root, or allow sudo without a password"
                ) from None

    def command_line(self, *words: str, is_marked: bool = False) -> list[str]:
        """Return the command that runs a program there as root. `is_marked`: see `login_command`."""
        as_root = ("sudo", "-n", *words) if self.needs_sudo else words
        return [*self._ssh, "--", self.target.host, login_command(as_root, is_marked=is_marked)]

    def run(self, *words: str, content: bytes | IO[bytes] = b"", timeout_seconds: float = COMMAND_SECONDS) -> bytes:
        """Run a program with `content` as its input, and return its output. Raises ShoalError."""
        output = self._run(self.command_line(*words, is_marked=True), content, timeout_seconds)
        return b"".join(without_greeting(iter([output])))

    def run_in_new_login(self, *words: str) -> None:
        """Like `run`, without any connection that is open already. ssh may ask the user."""
        program, *arguments = self.command_line(*words)
        # of two values, ssh takes the first
        self._run([program, "-oControlPath=none", "-oConnectTimeout=20", *arguments], b"", LOGIN_SECONDS)

    def retire_users_connection(self) -> None:
        """If the user's own configuration shares a connection, have their next ssh log in anew. Its sessions go on."""
        subprocess.run(
            ["ssh", *self._user_and_port, "-O", "stop", "--", self.target.host], capture_output=True, check=False
        )

    def script(
        self, text: str, *arguments: str, content: bytes | IO[bytes] = b"", timeout_seconds: float = COMMAND_SECONDS
    ) -> str:
        """Run a shell script, which gets all variable text as `arguments`. Raises like `run`."""
        output = self.run("sh", "-ec", text, "sh", *arguments, content=content, timeout_seconds=timeout_seconds)
        return output.decode(errors="replace")

    def dialed_host(self) -> str:
        """Return the name or address that ssh's configuration makes of the host."""
        return self._configuration().get("hostname", self.target.host)

    def is_behind_proxy(self) -> bool:
        return not self._configuration().keys().isdisjoint(("proxyjump", "proxycommand"))

    def _configuration(self) -> dict[str, str]:
        output = self._run([*self._ssh, "-G", "--", self.target.host], b"", COMMAND_SECONDS).decode(errors="replace")
        return dict(line.partition(" ")[::2] for line in output.splitlines())

    def _run(
        self, command: list[str], content: bytes | IO[bytes], timeout_seconds: float, *, shows_output: bool = False
    ) -> bytes:
        """A failure has the output only with `shows_output`, since that may be a secret."""
        given, source = (content, None) if isinstance(content, bytes) else (None, content)
        # not a pipe: the command of a jump host would keep that open for as long as the connection lasts
        with tempfile.TemporaryFile("a+b") as errors:
            try:
                done = subprocess.run(
                    command,
                    input=given,
                    stdin=source,
                    stdout=subprocess.PIPE,
                    stderr=errors,
                    timeout=timeout_seconds,
                    check=False,
                )
            except subprocess.TimeoutExpired:
                parts = (self.name, f"no result within {timeout_seconds:.0f} s", last_lines(errors))
                raise ShoalError(": ".join(filter(None, parts))) from None
            if done.returncode:
                errors.write(done.stdout if shows_output else b"")
                message = last_lines(errors)
                raise ShoalError(f"{self.name}: {message or f'a command ended with status {done.returncode}'}")
        return done.stdout

    def say(self, text: str) -> None:
        """Show this host's progress."""
        click.echo(f"{self.name}: {text}")

    def wait_while(self, find_reason: Callable[[], str], what: str, seconds: float) -> None:
        """Wait until there is no reason to, and show each new one. Raises ShoalError."""
        shown, reason = {""}, ""

        def is_over() -> bool:
            nonlocal reason
            if (reason := find_reason()) not in shown:
                shown.add(reason)
                self.say(f"waiting for {what}: {reason}")
            return not reason

        try:
            wait_for(is_over, what, seconds)
        except ShoalError as error:
            raise ShoalError(f"{error.message}: {reason}" if reason else error.message) from error

    def close(self) -> None:
        """End the connection."""
        self.shoal.close()
        self.docker.close()
        subprocess.run([*self._ssh, "-O", "exit", "--", self.target.host], capture_output=True, check=False)


# whatever context root has chosen
DOCKER = ("docker", "-H", "unix:///run/docker.sock")


@contextlib.contextmanager
def connected(names: Sequence[str]) -> Iterator[list[Remote]]:
    """Log in to hosts, one after another, since ssh may ask about each. Raises ShoalError for all that fail."""
    targets = [parse_target(name) for name in names]
    if twice := next((target for target in targets if targets.count(target) > 1), None):
        raise InvalidArgument(f"host {twice.name} is named twice: name each host once")
    if shutil.which("ssh") is None:
        raise ShoalError("this needs the program ssh: install openssh-client")
    with contextlib.ExitStack() as stack:
        # the usual place on macOS is too long for the path of a socket
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-", dir=None if IS_WINDOWS else "/tmp"))  # noqa: S108
        remotes = [Remote(target, f"{folder}/{number}") for number, target in enumerate(targets)]
        for remote in remotes:
            stack.callback(remote.close)
        on_each(Remote.log_in, remotes, at_once=1)
        yield remotes


def on_each(work: Callable[[Item], Result], items: Sequence[Item], at_once: int = MAX_PARALLEL_HOSTS) -> list[Result]:
    """Do work for all items in parallel. Once all has ended, raises a ShoalError with every failure."""
    with ThreadPoolExecutor(at_once) as pool:
        futures = [pool.submit(work, item) for item in items]
    failures = [error.message for future in futures if isinstance(error := future.exception(), ShoalError)]
    if failures:
        raise ShoalError("\n".join(dict.fromkeys(failures)))
    return [future.result() for future in futures]


def refuse(obstacles: Sequence[str]) -> None:
    """Raise a ShoalError that lists obstacles, if there are any."""
    if obstacles:
        raise ShoalError("\n".join(["This can't be done yet:", *(f"  {text}" for text in obstacles)]))
