import subprocess
import sys

import pytest

pytestmark = [pytest.mark.root, pytest.mark.ci]

SCRIPT = """
import asyncio, sys
from shoal.network.kernel.path_mtu import KernelMtus
mtus = KernelMtus()
print(asyncio.run(mtus.renew(sys.argv[1], 1500)))
mtus.lower(sys.argv[1], 1400)
print(asyncio.run(mtus.renew(sys.argv[1], 1500)))
"""


@pytest.mark.parametrize(("own", "peer"), [("10.9.0.1/24", "10.9.0.2"), ("fd09::1/64 nodad", "fd09::2")])
def test_the_kernel_takes_a_limit_and_keeps_it_while_no_large_ping_passes(own, peer):
    links = "ip link set lo up; ip link add one up type veth peer name two; ip link set two up"
    line = f'set -e; {links}; ip address add {own} dev one; "$0" -c "$1" {peer}'
    done = subprocess.run(
        ["unshare", "--net", "sh", "-c", line, sys.executable, SCRIPT], capture_output=True, text=True, check=False
    )
    assert done.stdout.split() == ["1500", "1400"], done.stderr
