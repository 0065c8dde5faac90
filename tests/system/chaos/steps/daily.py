"""What people do between releases."""

from __future__ import annotations

from tests.system.chaos.operator import Operator


def run_one_off(operator: Operator) -> None:
    """Its output must reach the stack's log, and nothing else of it may stay."""
    mark = f"one-off-{operator.number}"
    command = operator.do(f"shoal service run --entrypoint echo shop_app {mark}")
    operator.expect(command, f"within 30 eval 'shoal stack logs --raw shop app | grep -x {mark}'", mark)
    operator.expect(command, "docker service ls -q --filter label=shoal.one-off", "")


def copy_file(operator: Operator) -> None:
    operator.edit(f"echo {operator.number} >note")
    command = operator.do("shoal cp note shop_proxy:/tmp/")
    operator.expect(command, "shoal cp shop_proxy:/tmp/note - | tar -xO", operator.number)


def forward_port(operator: Operator) -> None:
    command = operator.do("visit_forwarded shop_app 8000 /release >forwarded")
    operator.expect(command, "cat forwarded", f'"{operator.release}"')


def use_token(operator: Operator) -> None:
    """A job from outside restarts the proxy, and every manager knows who it was. Then it loses its access."""
    name = f"job{operator.number}"
    job = 'nsenter --net="$OUTSIDE" env SHOAL_TOKEN="$(cat token)" shoal'
    port = operator.read("docker service inspect -f '{{(index .Endpoint.Ports 0).PublishedPort}}' shop_proxy")
    operator.do("shoal swarm update --api-port 2376")
    operator.do(f"shoal token create {name} --role deploy --stack shop --port {port} --host '*' --base64 >token")
    operator.do(f"within 20 {job} service ls")
    command = operator.do(f"{job} service update -q --force shop_proxy")
    for node in operator.managers:
        operator.expect(command, f"shoal audit --token {name} --format '{{{{.Subject}}}}'", "service shop_proxy", node)
    revoke = operator.chance.choice([f"shoal token rm {name}", "shoal swarm ca --rotate --authority tokens --quiet"])
    operator.expect(operator.do(revoke), f"{job} service ls -q 2>/dev/null; echo $?", 1)
