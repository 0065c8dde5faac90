"""On generated trees, `shoal` sends the files that Docker's own clients send."""

import contextlib
import http.server
import io
import os
import random
import shutil
import socketserver
import subprocess
import tarfile
import threading

import pytest

from shoal.cli.stacks.build_context import included, read_rules
from tests.waiting import wait_for

pytestmark = pytest.mark.root
NAMES = ["a", "b", "ab", "a.js", ".env", "a b", "ü", "a+", "[a]", "#a", "A"]
WILDCARDS = ["*", "**", "**", "?", "a*", "*.js", "**.js", "a**", "a**b", "[a-b]", "[^a]", "[!a]", ".*", r"\[a\]"]


def generate(root, seed, has_wild_exceptions):
    chance = random.Random(seed)
    for _ in range(60):
        path = root.joinpath(*chance.choices(NAMES[:4], k=chance.randrange(4)), chance.choice(NAMES))
        with contextlib.suppress(OSError):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch() if chance.random() < 0.9 else path.symlink_to("nowhere/else")
    lines = []
    for _ in range(chance.randint(1, 7)):
        mark = chance.choice(["", "", "", " ", "!", "!", "! "])
        is_wild = has_wild_exceptions or "!" not in mark
        parts = chance.choices([*NAMES[:3] * 4, ".", "..", *WILDCARDS * is_wild], k=chance.randrange(3))
        parts.append(chance.choice([*NAMES[:8], "#a", *(WILDCARDS if is_wild else ["*", "*.js", "?"])]))
        lines.append(mark + chance.choice(["", "", "/", "./"]) + "/".join(parts) + chance.choice(["", "", "/", " \r"]))
    (root / ".dockerignore").write_text("\n".join(lines))
    (root / "Dockerfile").write_text("FROM scratch\nCOPY . /\n")
    return lines


class Recorder(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        with tarfile.open(fileobj=io.BytesIO(body)) as archive:
            self.server.names = {each.name for each in archive if not each.isdir()}
        self.do_HEAD()

    def do_HEAD(self):
        self.wfile.write(b"HTTP/1.0 200 OK\r\nApi-Version: 1.45\r\nContent-Length: 0\r\n\r\n")


@pytest.mark.parametrize("count", [15, 200])
def test_beside_the_docker_command(tmp_path, count):
    """Without buildx it overlooks exceptions with wildcards in their directories, and always sends two files."""
    with socketserver.UnixStreamServer(str(tmp_path / "api"), Recorder) as server, contextlib.ExitStack() as stack:
        threading.Thread(target=server.serve_forever).start()
        stack.callback(server.shutdown)
        for seed in range(count):
            lines = generate(root := tmp_path / str(seed), seed, has_wild_exceptions=False)
            command = ["docker", "-H", f"unix://{tmp_path}/api", "build", root]
            subprocess.run(command, env=os.environ | {"DOCKER_BUILDKIT": "0"}, check=True, capture_output=True)
            ours = {path for path, entry in included(root, read_rules(root, None)) if not entry.is_dir()}
            assert ours | {"Dockerfile", ".dockerignore"} == server.names, lines


@pytest.mark.skipif(shutil.which("buildctl") is None, reason="there is no BuildKit to compare with")
def test_beside_buildkit(tmp_path):
    address = f"--addr=unix://{tmp_path}/api"
    daemon = ["unshare", "--net", "buildkitd", address, f"--root={tmp_path}/data", "--containerd-worker=false"]
    with subprocess.Popen(daemon, stderr=subprocess.DEVNULL) as process, contextlib.ExitStack() as stack:
        stack.callback(process.terminate)
        wait_for((tmp_path / "api").exists, "BuildKit listens")
        for seed in range(100):
            lines, result = generate(root := tmp_path / str(seed), seed, True), tmp_path / f"{seed}.out"
            places = [f"--local=context={root}", f"--local=dockerfile={root}", f"--output=type=local,dest={result}"]
            command = ["buildctl", address, "--wait", "build", "--frontend=dockerfile.v0", *places]
            subprocess.run(command, check=True, capture_output=True)
            theirs = {str(each.relative_to(result)) for each in result.rglob("*")}
            assert {path for path, _ in included(root, read_rules(root, None))} == theirs, lines
