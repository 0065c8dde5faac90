"""The blocks of tutorial and how-tos, run as they stand: `sh` blocks by one shell, in order, on a lab.

A line that ends with `# refused` must fail; every other command must succeed. What only a test needs, to set up, wait
and clean up, is in comments that begin with `<!-- test`.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.doubles.buildkit import path_with_buildkitd
from tests.system.daemon import REPOSITORY, running_daemon, write_shoal_program
from tests.system.lab import name_for_lab, running_lab

pytestmark = pytest.mark.root

DOCS = REPOSITORY / "docs"
RUN_SECONDS = 420
BLOCK = re.compile(r"^(?:```sh|<!-- test)\n(.*?)^(?:```|-->)$", re.MULTILINE | re.DOTALL)
# readers have a registry, and the time for Docker's default periods
QUICKLY = """docker() {
  local quickly=()
  [ "$1 ${2:-}" != "service create" ] || quickly=(--no-resolve-image --update-monitor 1s --stop-grace-period 1s)
  command docker "${@:1:2}" "${quickly[@]}" "${@:3}"
}"""
# step FAILS COMMAND
STEP = """step() {
  for _ in $(seq 40); do eval "$2"; [ $(($? != 0)) = $1 ] && return; sleep 0.5; done
  echo "not as shown: $2"; exit 1
}"""
LINK = re.compile(r"\]\(([^)#]+?)(?:#[^)]*)?\)")


def blocks(page: Path) -> list[str]:
    return BLOCK.findall(page.read_text())


def script_of(page: Path) -> str:
    """Return the blocks as one script that ends at the first command that does not do what the page says."""
    lines = ["set -euo pipefail", QUICKLY if page.parent.name == "how-to" else ""]
    for line in "".join(blocks(page)).splitlines():
        command, refused, _ = line.partition("# refused")
        lines.append(
            f"if {command.strip()}; then echo 'not refused: {command.strip()}'; exit 99; fi" if refused else line
        )
    return "\n".join(lines)


@pytest.fixture
def run_page(tmp_path):
    """Run a page in an empty directory, with `shoal` on the PATH."""
    programs = tmp_path / "bin"
    programs.mkdir()
    write_shoal_program(programs)

    def run(page: Path, script: str = "", **environment: str) -> None:
        work = tmp_path / "work"
        work.mkdir()
        done = subprocess.run(
            ["bash", "-c", script or script_of(page)],
            cwd=work, capture_output=True, text=True, timeout=RUN_SECONDS, check=False,
            env={
                **os.environ, "PATH": f"{programs}:{os.environ['PATH']}", "PYTHONPATH": str(REPOSITORY / "src"),
                "DOCKER_CONFIG": str(tmp_path / "docker"), **environment,
            },
        )  # fmt: skip
        assert done.returncode == 0, f"{page.name}:\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"

    return run


def test_the_tutorial(run_page):
    with name_for_lab(nodes=5) as name:
        run_page(DOCS / "tutorial" / "swarm.md", SHOAL_LAB=name)


def test_the_lab_tutorial(run_page):
    """In one shell, from top to bottom. Readers take their time; this repeats a command until it does as shown."""
    page = DOCS / "tutorial" / "lab.md"
    lines = ["set -o pipefail", STEP]
    for command, output in re.findall(r"^\$ (.*)\n(?=(.*))", page.read_text(), re.MULTILINE):
        lines.append(f"step {int('Error response' in output)} {shlex.quote(command)}")
    with name_for_lab(nodes=5) as name:
        run_page(page, "\n".join(lines), SHOAL_LAB=name)


def test_autolock(run_page):
    with running_lab(managers=1, workers=0) as lab:
        run_page(DOCS / "how-to" / "autolock.md", DOCKER_HOST=lab.node("m1").host, SHOAL_LAB=lab.name)


def test_https(run_page):
    page = DOCS / "how-to" / "https.md"
    with running_lab(managers=1, workers=0) as lab:
        node = lab.node("m1")
        run_page(page, shlex.join(node.command_line("bash", "-c", script_of(page))), DOCKER_HOST=node.host)


def test_remote_access(run_page, tmp_path):
    """The page's certificates and its settings, on loopback in the daemon's own network namespace."""
    page, folder = DOCS / "how-to" / "remote-access.md", tmp_path / "work"
    here = {"swarm.example.com": "localhost", "203.0.113.7": "127.0.0.1", "/etc/shoal/tls": str(folder)}
    text = page.read_text()
    for theirs, ours in here.items():
        text = text.replace(theirs, ours)
    making, using = BLOCK.findall(text)
    run_page(page, f"set -e\n{making}")
    settings = json.loads(text.partition("```json")[2].partition("```")[0])
    hosts = ("-H", "unix://{root}/run/shoal.sock", "-H", settings.pop("hosts")[-1])
    (tmp_path / "daemon.json").write_text(json.dumps(settings))
    with running_daemon("--config-file", str(tmp_path / "daemon.json"), *hosts) as daemon:
        shell = ["nsenter", f"--net=/run/netns/{daemon.netns}", "bash", "-ec"]
        environment = {"PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}", "HOME": str(tmp_path)}
        subprocess.run([*shell, using], cwd=folder, env=environment, check=True)
        stranger = "curl -sS --cacert ca.pem https://localhost:2376/version"
        assert (
            "ApiVersion"
            not in subprocess.run([*shell, stranger], cwd=folder, capture_output=True, text=True, check=False).stdout
        )


def test_building(run_page, tmp_path):
    programs = tmp_path / "programs"
    programs.mkdir()
    environment = {"PATH": path_with_buildkitd(programs)}
    with running_lab(managers=1, workers=2, environment=environment) as lab:
        run_page(DOCS / "how-to" / "build.md", DOCKER_HOST=lab.node("m1").host, DOCKER_BUILDKIT="0")
        # here, because it removes images that the other pages need
        shutil.rmtree(tmp_path / "work")
        run_page(DOCS / "how-to" / "free-disk-space.md", DOCKER_HOST=lab.node("w1").host)


@pytest.fixture(scope="module")
def lab():
    with running_lab(managers=3, workers=0) as lab:
        yield lab


@pytest.mark.parametrize("name", ["deploy-a-stack", "rotate-a-secret", "deploy-from-ci", "canary"])
def test_how_to(name, run_page, lab):
    run_page(DOCS / "how-to" / f"{name}.md", DOCKER_HOST=lab.node("m1").host, SHOAL_LAB=lab.name)


def test_schedule_a_job(run_page, lab):
    page = DOCS / "how-to" / "schedule-a-job.md"
    project = page.read_text().partition("```yaml")[2].partition("```")[0]
    commands = "\n".join(re.findall(r"^\$ (.*)", page.read_text(), re.MULTILINE))
    script = (
        f"set -e; echo {shlex.quote(project)} >compose.yaml; ({commands}) >out; cat out; grep 'last one succeeded' out"
    )
    run_page(
        page, script.replace("shoal deploy", "shoal deploy --resolve-image never"), DOCKER_HOST=lab.node("m1").host
    )


def test_how_to_lose_a_majority_and_all(run_page, tmp_path):
    with running_lab(managers=3, workers=0) as lab:
        place = {"DOCKER_HOST": lab.node("m1").host, "SHOAL_LAB": lab.name}
        run_page(DOCS / "how-to" / "recover-from-lost-quorum.md", **place)
        shutil.rmtree(tmp_path / "work")
        run_page(DOCS / "how-to" / "save-the-swarms-state.md", **place)


@pytest.mark.ci
def test_the_chinese_tutorial_runs_the_same_commands():
    def commands(page: str) -> list[str]:
        return [re.sub(r"\s+#(?! refused).*", "", block) for block in blocks(DOCS / "tutorial" / page)]

    assert commands("swarm.zh.md") == commands("swarm.md")


@pytest.mark.parametrize("page", sorted(DOCS.rglob("*.md")), ids=lambda page: str(page.relative_to(DOCS)))
@pytest.mark.ci
def test_links_lead_somewhere(page):
    for target in LINK.findall(page.read_text()):
        if "://" not in target:
            assert (page.parent / target).exists(), target
