"""A restore doesn't take the temporary server of MongoDB's image for the real one."""

import subprocess
import sys

import pytest

from shoal.agent.backups.scratch_containers import _listens

pytestmark = pytest.mark.root

SERVER = """
import socket, sys
server = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET)
server.bind((sys.argv[1], 27017))
server.listen()
print(flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize(
    ("address", "counts"),
    [("127.0.0.1", False), ("::1", False), ("::ffff:127.0.0.1", False), ("0.0.0.0", True), ("::", True)],
)
def test_only_a_port_for_other_hosts_counts(address, counts):
    command = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "-", sys.executable, "-c", SERVER]
    with subprocess.Popen([*command, address], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        assert server.stdout.readline()
        assert _listens(server.pid) == counts
