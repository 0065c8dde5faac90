"""Tells Redis and Valkey to save before their files are copied.

Without `appendonly`, the file of such a server can be an hour behind its memory. Only a stop would update it otherwise.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import shlex
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from shoal.agent.backups.commands import one_line, run_command
from shoal.agent.volumes.users import running_writers
from shoal.core.databases.redis import SERVER_NAMES, address_options, given_passwords, password_files, password_in
from shoal.engine.protocol import Engine
from shoal.engine.runtime.rootless import pids_beside
from shoal.errors import Conflict, ShoalError
from shoal.model.containers.container import Container

MAX_SAVE_SECONDS = 1800.0
ANSWER_SECONDS = 60.0
POLL_SECONDS = 0.5
MAX_ANSWER_BYTES = 1 << 20
# The password comes as input, so that no list of processes shows it.
_CLIENT = """\
IFS= read -r word; [ -z "$word" ] || export REDISCLI_AUTH="$word" VALKEYCLI_AUTH="$word"
exec "$(command -v redis-cli || command -v valkey-cli || command -v keydb-cli || echo redis-cli)" --raw """


@contextlib.asynccontextmanager
async def saved_memory(engine: Engine, volumes: Sequence[str]) -> AsyncIterator[str]:
    """Let the servers that write to these volumes have current files during a block; yield a warning.

    A server that can't be told doesn't cost the backup the files that are there.
    """
    warnings = []
    async with contextlib.AsyncExitStack() as stack:
        for container in running_writers(engine, volumes):
            for title in await asyncio.to_thread(_server_titles, container.state.pid):
                try:
                    await _Server(engine, container, title).save(stack)
                except ShoalError as error:
                    warnings.append(
                        f"it may lack the newest keys of {container.config.name}, which could not be told to save "
                        f"({error.message}): give its service --backup-consistency stop, "
                        "or the password as REDISCLI_AUTH"
                    )
        yield "; ".join(warnings)


def _server_titles(first_pid: int) -> list[str]:
    """Blocking."""
    titles = []
    for pid in sorted(pids_beside(first_pid)):
        with contextlib.suppress(OSError):
            if Path(f"/proc/{pid}/comm").read_text(errors="replace").strip() in SERVER_NAMES:
                titles.append(Path(f"/proc/{pid}/cmdline").read_text(errors="replace").replace("\0", " "))
    # a child that is saving has another title
    return [title for title in titles if not any(word in title for word in ("-rdb-", "-aof-", "[sentinel]"))]


class _Server:
    """All methods raise ShoalError."""

    def __init__(self, engine: Engine, container: Container, title: str) -> None:
        self._engine = engine
        self._container = container
        self._options = address_options(title)
        self._password = ""

    async def save(self, stack: contextlib.AsyncExitStack) -> None:
        """`stack` gets what has to be undone after the copy."""
        if (await self._log_in())["aof_enabled"] == "1":
            return
        if path := await self._unwanted_file():
            stack.push_async_callback(self._remove, path)
        try:
            async with asyncio.timeout(MAX_SAVE_SECONDS):
                # one that is under way lacks what was written since it began
                await self._await_end()
                answer = await self._ask("BGSAVE")
                if "Background sav" not in answer:
                    raise Conflict(one_line(answer.encode()))
                state = await self._await_end()
        except TimeoutError:
            raise Conflict(f"it has not saved within {MAX_SAVE_SECONDS / 60:g} minutes") from None
        if state.get("rdb_last_bgsave_status") != "ok":
            raise Conflict("its log says why saving has failed")

    async def _log_in(self) -> dict[str, str]:
        async for password in self._passwords():
            self._password = password
            if "aof_enabled" in (state := await self._state()):
                return state
        raise Conflict("it accepts no password that its container has")

    async def _passwords(self) -> AsyncIterator[str]:
        config = self._container.config
        arguments = (*(config.entrypoint or ()), *(config.command or ()))
        for password in dict.fromkeys(("", *given_passwords(arguments, config.env))):
            yield password
        for path in password_files(arguments, config.env):
            if password := password_in(path, await self._run(f"cat {shlex.quote(path)} || true")):
                yield password

    async def _unwanted_file(self) -> str:
        """Return the file of a server that keeps nothing. If that stayed, its next start would load outdated keys."""
        if (await self._ask("CONFIG", "GET", "save")).split() != ["save"]:
            return ""
        directory, name = [(await self._ask("CONFIG", "GET", key)).partition("\n")[2] for key in ("dir", "dbfilename")]
        path = f"{directory.strip()}/{name.strip()}"
        return "" if await self._run(f"[ ! -e {shlex.quote(path)} ] || echo exists") else path

    async def _remove(self, path: str) -> None:
        # its task may have ended meanwhile
        with contextlib.suppress(ShoalError):
            await self._run(f"rm -f {shlex.quote(path)}")

    async def _await_end(self) -> dict[str, str]:
        while (state := await self._state()).get("rdb_bgsave_in_progress") == "1":  # noqa: ASYNC110 - no event tells it
            await asyncio.sleep(POLL_SECONDS)
        return state

    async def _state(self) -> dict[str, str]:
        return dict(line.strip().partition(":")[::2] for line in (await self._ask("INFO", "persistence")).splitlines())

    async def _ask(self, *words: str) -> str:
        return await self._run(_CLIENT + shlex.join((*self._options, *words)), f"{self._password}\n")

    async def _run(self, command: str, given: str = "") -> str:
        output = bytearray()

        async def keep(data: bytes) -> None:
            output.extend(data[: MAX_ANSWER_BYTES - len(output)])

        await run_command(
            self._engine,
            self._container.id,
            "redis-cli",
            command,
            source=io.BytesIO(given.encode()),
            on_output=keep,
            max_silence_seconds=ANSWER_SECONDS,
        )
        return output.decode(errors="replace")
