"""`docker import URL` and `docker search REGISTRY/WORDS`, from a server in the daemon's own network namespace."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from shoal.lab.image import busybox_archive
from tests.waiting import wait_for

pytestmark = pytest.mark.root

REPOSITORIES = {
    "results": [
        {"name": "team/web", "description": "a site", "star_count": 7, "is_official": False, "is_automated": True},
        {"name": "web", "description": None, "star_count": 100, "is_official": True},
    ]
}


@pytest.fixture(scope="module")
def address(daemon, tmp_path_factory):
    """Where a server has an archive, and the answer to a search."""
    directory = tmp_path_factory.mktemp("web")
    (directory / "v1").mkdir()
    (directory / "v1" / "search").write_text(json.dumps(REPOSITORIES))
    (directory / "root.tar").write_bytes(busybox_archive())
    serve = [
        "nsenter",
        f"--net=/run/netns/{daemon.netns}",
        sys.executable,
        "-u",
        "-m",
        "http.server",
        "-b",
        "127.0.0.1",
    ]
    with subprocess.Popen(
        [*serve, "0"], cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as server:
        try:
            port = wait_for(server.stdout.readline, "the server says where it is").split(" port ")[1].split()[0]
            yield f"127.0.0.1:{port}"
        finally:
            server.kill()


def test_a_root_filesystem_is_imported_from_a_url(docker, address):
    assert f"Downloading from http://{address}/root.tar" in docker("import", f"http://{address}/root.tar", "fetched")
    assert docker("run", "--rm", "fetched", "echo", "hello") == "hello\n"
    assert f"Imported from http://{address}/root.tar" in docker("history", "--no-trunc", "fetched")
    docker("rmi", "fetched")
    missing = docker("import", f"http://{address}/nothing.tar", check=False)
    assert f"failed to GET http://{address}/nothing.tar with status 404" in missing


def test_what_is_no_url_is_refused_at_once(daemon):
    for source in ("%252Fdata%252Ffile.tar", "ftp://127.0.0.1/x", "http://"):
        status, answer = daemon.request("POST", f"/images/create?fromSrc={source}&repo=x", b"")
        assert (status, "use a URL with http or https" in answer["message"]) == (400, True), answer


def test_a_registry_is_searched(docker, daemon, address):
    found = docker("search", f"{address}/web", "--format", "{{.Name}} {{.StarCount}} {{.IsOfficial}}")
    assert found == "team/web 7 \nweb 100 [OK]\n"
    few = docker("search", f"{address}/web", "--filter", "stars=8", "--format", "{{.Name}}")
    assert few == "web\n"
    assert "outside the range of [1, 100]" in docker("search", "--limit", "101", f"{address}/web", check=False)
    assert "should not have a scheme" in docker("search", "http://x/web", check=False)
    nothing = daemon.request("GET", "/images/search?term=127.0.0.1:1/web")
    assert nothing[0] == 503, nothing
