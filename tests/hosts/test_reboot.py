"""Each machine of a two-host swarm reboots while the other one is asked without a pause."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.conftest import PORTS, image_or_skip, install
from tests.hosts.machine import CannotBoot, Machine, on_both, two_on_a_wire
from tests.hosts.test_two_hosts import OPEN_SWARM_PORTS

pytestmark = [pytest.mark.root, pytest.mark.hosts]

# Each round asks the published port and the route, and adds a line for each: the task's name, or the error.
CLIENT = """
cat >/root/ask <<'EOF'
while [ -e /root/asking ]; do
  curl -fsS --max-time 20 http://127.0.0.1:8888/ || echo "failed at $(date +%T): port"
  curl -fsSk --max-time 20 --resolve web.test:443:127.0.0.1 https://web.test/ || echo "failed at $(date +%T): route"
  sleep 0.2
done >>/root/answers 2>&1
EOF
touch /root/asking; : >/root/answers
systemd-run --quiet --collect --unit ask sh /root/ask
"""


@pytest.fixture(scope="module")
def machines(package: Path) -> Iterator[dict[str, Machine]]:
    image = image_or_skip("bookworm")
    try:
        with two_on_a_wire((image, image), PORTS) as (one, two):
            on_both((one, two), lambda machine: (install(machine, package), machine.run(OPEN_SWARM_PORTS)))
            one.run("docker swarm init --advertise-addr 192.0.2.1 --dispatcher-heartbeat 2m")
            token = one.run("docker swarm join-token -q worker").strip()
            # on a slow machine the command gives up waiting after 20 s, and the daemon goes on
            two.run(f"docker swarm join --advertise-addr 192.0.2.2 --token {token} 192.0.2.1:2377 || true")
            one.wait_for("[ $(docker node ls | grep -c Ready) = 2 ]", "both nodes are ready")
            one.run(
                "docker service create --detach --no-resolve-image --name web --mode global -p 8888:80 "
                "--label shoal.https=web.test box serve"
            )
            yield {"manager": one, "worker": two}
    except CannotBoot as error:
        pytest.skip(f"two machines do not boot: {error}")


@pytest.mark.parametrize(("role", "other_role"), [("worker", "manager"), ("manager", "worker")])
def test_no_request_fails_while_the_other_host_reboots(
    machines: dict[str, Machine], role: str, other_role: str
) -> None:
    asked = machines[other_role]
    asked.replicas_from_outside(8888, count=2)
    asked.wait_for("curl -fsk --resolve web.test:443:127.0.0.1 https://web.test/", "the route answers")
    asked.run(CLIENT)
    names = "$(grep -E '^[0-9a-f]{12}$' /root/answers | sort -u | wc -l)"
    asked.wait_for(f"[ {names} = 2 ]", "both tasks answer")

    machines[role].reboot()

    asked.wait_for(f"[ {names} -ge 3 ]", "the new task on the rebooted host answers", seconds=900)
    asked.run("rm /root/asking")
    asked.wait_for("! systemctl is-active ask", "the last request has ended")
    answers = asked.run("cat /root/answers").splitlines()
    print(f"{len(answers)} answers")
    assert [line for line in answers if not line.isalnum()] == [], machines[role].run("journalctl -u shoald -n 80")
