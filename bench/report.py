"""Run the benchmarks that bench/RESULTS.md names, and write their tables into it.

Run as root on a machine that does nothing else: python bench/report.py [PATTERN]. It takes over an hour; a pattern
selects commands. bench/README.md says what it needs. The daemon that is measured alone is that of the Debian package.

In the page, a comment `<!-- run: COMMAND -->` begins a part that this program replaces, up to `<!-- end -->`. With
`run beside Docker:`, the command gets a real Docker Swarm of one node in DOCKER_PEER_SOCKET; with `run with Docker
hosts:`, it gets DOCKER_PEER to start its own. `run on Debian 13:` puts the command in DEBIAN_13 in front, which is not
needed on such a host.

With EARLIER_SHOAL, a benchmark that has no column for that checkout is also run there, right afterwards. Those tables
are only printed.
"""

from __future__ import annotations

import argparse
import contextlib
import datetime as dt
import os
import platform
import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from versions import EARLIER, versions

REPOSITORY = Path(__file__).resolve().parents[1]
PAGE = REPOSITORY / "bench" / "RESULTS.md"
PART = re.compile(r"(<!-- run(?P<needs>[\w ]*): (?P<command>.+?) -->\n).*?(<!-- end -->)", re.DOTALL)
RUN = re.compile(r"(<!-- machine -->\n).*?(<!-- end -->)", re.DOTALL)


def tables_of(output: str) -> str:
    """Return the Markdown tables in a benchmark's output."""
    return "\n".join(re.findall(r"(?m)(?:^\|.*\n)+", output))


def unpack_package(checkout: Path, folder: Path) -> dict[str, str]:
    """Build the Debian package and unpack it; return the variables that make benchmarks use it."""
    folder.mkdir()
    subprocess.run([checkout / "scripts" / "package", folder], check=True)
    subprocess.run(["dpkg-deb", "--extract", next(folder.glob("*.deb")), folder], check=True)
    home = folder / "usr" / "lib" / "shoal"
    subprocess.run([home / "bin" / "python3", "-I", "-m", "shoal.cli.install.bytecode", home], check=True)
    programs = {f"{name.upper()}_COMMAND": folder / "usr" / "bin" / name for name in ("shoal", "shoald")}
    for program in programs.values():
        program.write_text(program.read_text().replace("#!", f"#!{folder}", 1))
    return {name: str(program) for name, program in programs.items()}


@contextlib.contextmanager
def docker_for(needs: str, tool: str) -> Iterator[dict[str, str]]:
    """Yield the variables that give a command the Docker that it needs."""
    if needs != " beside Docker":
        yield {"DOCKER_PEER": tool} if needs == " with Docker hosts" else {}
        return
    try:
        subprocess.run(["bash", tool, "up", "1"], check=True)
        path = subprocess.run(["bash", tool, "sock", "1"], check=True, capture_output=True, text=True).stdout
        yield {"DOCKER_PEER_SOCKET": path.strip()}
    finally:
        subprocess.run(["bash", tool, "down"], check=True)


def run(command: str, checkout: Path, variables: dict[str, str]) -> str:
    """Return the tables that a command prints; empty if it fails."""
    python = checkout / ".venv" / "bin" / "python"
    words = [str(python) if word == "python" else word for word in shlex.split(command)]
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("DOCKER_PEER")}
    environment = inherited | variables | {"PATH": f"{python.parent}:{os.environ['PATH']}"}
    # what the last command left to the disk would weigh on this one
    os.sync()
    begun = time.monotonic()
    done = subprocess.run(words, cwd=checkout, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    print(f"{checkout}$ {command}\n{done.stdout}", end="")
    print(f"{time.monotonic() - begun:.0f} s, exit code {done.returncode}", flush=True)
    return tables_of(done.stdout) if done.returncode == 0 else ""


def has_benchmark(checkout: Path, command: str) -> bool:
    return all((checkout / word).exists() for word in shlex.split(command) if word.startswith("bench/"))


def describe_run() -> str:
    cores = f"{os.cpu_count()} {platform.machine()} cores"
    kernel = ".".join(platform.release().split(".")[:2])
    today = dt.datetime.now(dt.UTC).date()
    return f"Measured on {today} with {cores}, Linux {kernel} and Python {platform.python_version()}.\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pattern", nargs="?", default="")
    pattern = parser.parse_args().pattern
    if "DOCKER_PEER" not in os.environ:
        parser.error("set DOCKER_PEER to the script that manages real Docker hosts: see bench/README.md")
    failed = []
    with tempfile.TemporaryDirectory(prefix="shoal-report-") as scratch:
        package = unpack_package(REPOSITORY, Path(scratch, "this"))
        earlier = programs.parents[1] if (programs := versions().get(EARLIER)) else None
        earlier_package = unpack_package(earlier, Path(scratch, "earlier")) if earlier else {}
        for part in list(PART.finditer(PAGE.read_text())):
            command = part["command"]
            if not re.search(pattern, command):
                continue
            with docker_for(part["needs"], os.environ["DOCKER_PEER"]) as docker:
                # only the packages run there: a checkout needs this machine's Python
                on_debian_13 = f"{os.environ.get('DEBIAN_13', '')} env -u EARLIER_SHOAL {command}"
                line = on_debian_13 if part["needs"] == " on Debian 13" else command
                tables = run(line, REPOSITORY, package | docker)
                if earlier and EARLIER not in tables and has_benchmark(earlier, command):
                    earlier_tables = run(line, earlier, earlier_package | docker)
                    if not earlier_tables:
                        failed.append(f"{command} in {earlier}")
            if not tables:
                failed.append(command)
            # the figures of an earlier run must not pass for those of this one
            text = f"{part[1]}\n`{command}`\n\n{tables or 'It failed in this run.' + os.linesep}\n{part[4]}"
            PAGE.write_text(PAGE.read_text().replace(part[0], text))
    if not pattern:
        PAGE.write_text(RUN.sub(lambda found: found[1] + describe_run() + found[2], PAGE.read_text()))
    if failed:
        sys.exit("failed: " + "; ".join(failed))


if __name__ == "__main__":
    main()
