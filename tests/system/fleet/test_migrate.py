"""`shoal migrate` between a real Docker Swarm and Shoal, over a real sshd, on hosts in namespaces."""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections.abc import Iterator

import pytest

from shoal.cli.commands.migrate import FINISHED
from tests.system.fleet.docker_hosts import customer, deploy_shop, docker_hosts
from tests.system.fleet.hosts import Hosts
from tests.system.fleet.migrating import CREATE, SECRET, check_ledger, interrupt, migrate, start_ledger, wait_in_docker
from tests.waiting import wait_for

pytestmark = pytest.mark.root


@pytest.fixture
def hosts() -> Iterator[Hosts]:
    with docker_hosts() as running:
        yield running


def test_the_plan_finds_obstacles_and_a_stateless_service_moves_without_a_failed_request(hosts: Hosts) -> None:
    one = hosts["p1"]
    one.run("docker secret create key -", SECRET.encode())
    one.run("docker config create --template-driver golang odd -", b'{{ urlquery "a" }}')
    one.run(f"""
        docker node update --label-add rack=3 p2
        {CREATE} --name site --mode global -p mode=host,published=8081,target=80 --secret key busybox httpd -f -h /www
        {CREATE} --name mesh -p 8083:80 busybox httpd -f -h /www
        {CREATE} --name chosen --replicas 0 -p target=80 busybox true
        {CREATE} --name later -p target=80 busybox httpd -f -h /www
        docker service rm chosen
        {CREATE} --name cloud --replicas 0 --log-driver awslogs busybox true
        {CREATE} --name odd --replicas 0 --config odd busybox true
        {CREATE} --name cache --mount dst=/cache busybox sleep 9999
    """)
    wait_in_docker(hosts, "site", "2/2")
    wait_in_docker(hosts, "cache", "1/1")
    wait_in_docker(hosts, "mesh", "1/1")
    said = migrate(hosts, "plan", *hosts.package(), fails=True)
    assert all(text in said for text in ("awslogs", "urlquery", "anonymous volume at /cache"))
    assert "group site" not in said
    assert not list(hosts.directory.glob("*/installed"))
    one.run("apt-get " + hosts.package()[1] + "; until shoal info; do sleep 0.1; done 2>&1")
    assert "--listen-addr 0.0.0.0:2378" in one.run("! shoal swarm init --advertise-addr eth0 2>&1")
    migrate(hosts, "prepare", *hosts.package())
    assert one.run("shoal node ls -q | sort") == one.run("docker node ls -q | sort")
    assert one.client.get("/nodes/p2")["Spec"]["Labels"] == {"rack": "3"}
    assert "awslogs" in migrate(hosts, "switch", "-f", "cloud", fails=True)
    # from the moment that the port opens, Shoal's mesh answers in spite of Docker's rules for it
    with hosts.laptop.start("migrate", "switch", "-f", "mesh") as process:
        assert process.stdout is not None
        assert any("ports are open" in line for line in process.stdout)
        assert one.run("curl -sS -m 3 10.99.0.1:8083 10.99.0.2:8083 127.0.0.1:8083") == "hello\n" * 3
        assert "the group runs in Shoal" in process.stdout.read()
    # Docker's second choice, which wouldn't be Shoal's first
    migrate(hosts, "switch", "-f", "--drain", "1ms", "later")
    later = one.client.get("/services/later")
    assert later["Endpoint"]["Ports"][0]["PublishedPort"] == 30001
    assert "PublishedPort" not in later["Spec"]["EndpointSpec"]["Ports"][0]
    with customer(hosts, "GET", "http://10.99.0.2:8081/?{}") as asked:
        migrate(hosts, "switch", "-f", "site")
        assert one.run("shoal exec $(shoal ps -q -f name=site) cat /run/secrets/key") == SECRET
        assert "are held" not in migrate(hosts, "back", "site")
        migrate(hosts, "switch", "-f", "site")
        assert "site: 0 tasks in Docker, 2 in Shoal" in migrate(hosts, "status")
        # what a finish leaves that was interrupted before any node had left
        spec = (swarm := one.client.get("/swarm"))["Spec"] | {"Labels": {FINISHED: "earlier"}}
        one.client.post("/swarm/update", spec, {"version": str(swarm["Version"]["Index"])})
        assert "group cache isn't in Shoal" in migrate(hosts, "finish", "-f", fails=True)
        one.run("docker service rm cloud odd cache; docker secret create --template-driver golang made -", b"x")
        assert "only Docker has the secret made" in migrate(hosts, "finish", "-f", fails=True)
        one.run("docker secret rm made")
        migrate(hosts, "finish", "-f")
        migrate(hosts, "finish", "-f")
    assert asked["failures"] == []
    assert len(asked["acknowledged"]) > 20
    assert hosts["p2"].run("docker info -f {{.Swarm.LocalNodeState}}") == "inactive\n"
    one.run("shoal swarm listen 2377")
    assert one.client.get("/nodes/p1")["ManagerStatus"]["Addr"] == "10.99.0.1:2377"
    assert one.run(f"grep -rlF s3cr3t- {hosts.directory} || true") == ""


def test_the_shop_moves_returns_and_moves_again_with_every_order(hosts: Hosts) -> None:
    file, one = deploy_shop(hosts), hosts["p1"]
    migrate(hosts, "plan", *hosts.package())
    migrate(hosts, "prepare", *hosts.package())
    before = json.loads(one.run("docker service inspect shop_db shop_app shop_proxy"))
    with customer(hosts, "PUT", "http://10.99.0.2:8080/orders/{}") as asked:
        migrate(hosts, "switch", "-f", "shop")
        assert not (hosts.engines["p2"].data_root / "volumes/shop_data/_data").exists()
        migrate(hosts, "back", "shop")
        after = json.loads(one.run("docker service inspect shop_db shop_app shop_proxy"))
        assert [each["Spec"] for each in after] == [each["Spec"] for each in before]
        migrate(hosts, "switch", "-f", "shop")
    assert one.run("shoal service ps -q shop_migrate") == "", "the job has run in Docker"
    assert len(asked["acknowledged"]) > 20
    assert set(asked["acknowledged"]) <= set(json.loads(one.run("curl -sf 10.99.0.1:8080/orders")))
    tasks = "shoal service ps -q shop_db shop_app shop_proxy | sort"
    running = one.run(tasks)
    one.run(f"docker -H unix:///run/shoal/shoal.sock stack deploy --detach=false --resolve-image never -c {file} shop")
    assert one.run(tasks) == running


def test_images_keep_their_digests_or_are_copied_if_the_registry_has_lost_them(hosts: Hosts) -> None:
    store = hosts.directory / "registry"
    (settings := hosts.directory / "registry.yaml").write_text(
        f"version: 0.1\nstorage: {{filesystem: {{rootdirectory: {store}}}}}\nhttp: {{addr: '127.0.0.1:5000'}}\n"
    )
    for host in hosts.hosts.values():
        host.run(f"setsid docker-registry serve {settings} >/dev/null 2>&1 </dev/null &")
        host.run("until curl -s 127.0.0.1:5000/v2/; do sleep 0.1; done")
    for name in ("kept", "lost"):
        hosts["p1"].run(f"""
            image=127.0.0.1:5000/{name}:1; docker commit $(docker create busybox {name}) $image; docker push $image
            flags="--name {name} --mode global --constraint node.role==manager --stop-grace-period 1s"
            docker service create --detach $flags $image sleep 9999
        """)
        wait_in_docker(hosts, name, "1/1")
    shutil.rmtree(store / "docker/registry/v2/repositories/lost")
    migrate(hosts, "prepare", *hosts.package())
    for name in ("kept", "lost"):
        migrate(hosts, "switch", "-f", "--timeout", "60s", name)
        image = "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} " + name
        assert "@sha256:" in hosts["p1"].run(f"shoal {image}") == hosts["p1"].run(f"docker {image}")
        # Docker never had it on the worker
        hosts["p1"].run(f"shoal service update --constraint-rm node.role==manager {name}")
        assert hosts["p2"].run(f"shoal ps -q -f name={name}")
    hosts["p1"].run("docker system prune --all --force")
    assert "no longer has the image" in migrate(hosts, "back", "lost", fails=True)
    assert "p1: pulling 127.0.0.1:5000/kept" in migrate(hosts, "back", "kept")


def test_slots_move_and_return_with_their_own_volumes_whichever_node_has_which(hosts: Hosts) -> None:
    one = hosts["p1"]
    flags = "--name members --replicas 2 --mount 'src=member-{{.Task.Slot}},dst=/data'"
    one.run(f"{CREATE} {flags} busybox sh -c 'echo start >>/data/starts; exec sleep 9999'")
    wait_in_docker(hosts, "members", "2/2")

    def starts(engine: str) -> dict[str, tuple[str, int]]:
        found = {}
        for name, host in hosts.hosts.items():
            for container in host.run(f"{engine} ps -f name=members --format {{{{.Names}}}}").split():
                found[container.split(".")[1]] = (
                    name,
                    int(host.run(f"{engine} exec {container} cat /data/starts | wc -l")),
                )
        return found

    first, second = (starts("docker")[slot][0] for slot in "12")
    assert first != second
    migrate(hosts, "prepare", *hosts.package())
    migrate(hosts, "switch", "-f", "members")
    assert starts("shoal") == {"1": (first, 2), "2": (second, 2)}
    migrate(hosts, "back", "members")
    assert starts("docker") == {"1": (first, 3), "2": (second, 3)}
    migrate(hosts, "switch", "-f", "members")
    assert starts("shoal") == {"1": (first, 4), "2": (second, 4)}
    one.run(f"shoal volume move member-1 {second}; shoal volume move member-2 {first}")
    wait_for(lambda: starts("shoal") == {"1": (second, 5), "2": (first, 5)}, "they have changed places", 60)
    migrate(hosts, "back", "members")
    assert starts("docker") == {"1": (second, 6), "2": (first, 6)}


def test_volumes_with_options_and_folders_keep_their_data_where_it_is(hosts: Hosts) -> None:
    # a path that both engines have
    disk, options = "/var/lib/docker/disk", "volume-opt=type=none,volume-opt=o=bind,volume-opt=device"
    hosts["p2"].run(f"""
        mkdir -p {disk}/declared {disk}/external {disk}/folder
        docker volume create -o type=none -o o=bind -o device={disk}/external external
    """)
    hosts["p1"].run(f"""
        docker node update --availability pause p1
        {CREATE} --name disks --mount src=declared,dst=/a,volume-driver=local,{options}={disk}/declared \
            --mount src=external,dst=/b --mount type=bind,src={disk}/folder,dst=/c \
            busybox sh -c 'echo start | tee -a /a/starts /b/starts /c/starts; exec sleep 9999'
    """)
    wait_in_docker(hosts, "disks", "1/1")
    hosts["p1"].run("docker node update --availability active p1")
    migrate(hosts, "prepare", *hosts.package())
    for words in (("switch", "-f"), ("back",), ("switch", "-f")):
        migrate(hosts, *words, "--timeout", "60s", "disks")
    assert hosts["p2"].run(f"grep -hc start {disk}/*/starts").split() == ["4"] * 3


def test_networks_that_either_swarm_gets_after_the_preparation(hosts: Hosts) -> None:
    one, create = hosts["p1"], "network create -d overlay"
    migrate(hosts, "prepare", *hosts.package())
    one.run(f"""
        shoal {create} --subnet 10.0.1.0/24 back; shoal {create} --subnet 172.30.0.0/24 other
        docker {create} front; docker {create} --internal back; docker {create} --subnet 172.30.0.0/24 fixed
        {CREATE} --name app --endpoint-mode dnsrr --network front --network back --network fixed busybox sleep 9999
    """)
    wait_in_docker(hosts, "app", "1/1")
    said = migrate(hosts, "switch", "-f", "app", fails=True)
    assert all(text in said for text in ("front gets another subnet", "back differs in Internal"))
    one.run("shoal network rm back")
    said = migrate(hosts, "switch", "-f", "app", fails=True)
    assert "the network fixed wasn't copied" in said
    assert "ports are" not in said
    one.run("shoal network rm other")
    migrate(hosts, "switch", "-f", "app")
    assert one.client.get("/networks/back")["Internal"]
    assert one.client.get("/networks/fixed")["IPAM"]["Config"][0]["Subnet"] == "172.30.0.0/24"


def test_a_copied_network_avoids_the_subnet_of_a_hosts_clients(hosts: Hosts) -> None:
    hosts["p2"].run("ip route add 10.0.77.0/24 dev lo; ip route add 172.29.0.0/16 dev lo")
    create = "docker network create -d overlay --subnet"
    hosts["p1"].run(f"{create} 10.0.77.0/24 pooled; {create} 172.29.1.0/24 requested")
    said = migrate(hosts, "prepare", *hosts.package())
    assert "pooled gets another subnet, since 10.0.77.0/24 overlaps" in said
    assert "requested overlaps a host's route to 172.29.0.0/16" in said
    assert "10.0.77." not in hosts["p1"].run("shoal network inspect pooled")
    assert "172.29.1.0/24" in hosts["p1"].run("shoal network inspect requested")


def test_what_would_fail_in_either_direction_is_refused_while_the_group_still_runs(hosts: Hosts) -> None:
    one, two = hosts["p1"], hosts["p2"]
    start_ledger(hosts)
    two.run("docker create --name idle -v ledger:/data busybox true")
    assert "doesn't move: remove it" in migrate(hosts, "plan", fails=True)
    two.run("docker rm idle")
    migrate(hosts, "switch", "-f", "ledger")
    task, in_shoal = two.run("shoal ps -q"), "docker -H unix:///run/shoal/shoal.sock"
    one.run("docker node update --availability drain p2")
    one.run(
        "shoal service create -d --no-resolve-image --name dump --replicas 0 --mount src=ledger,dst=/d busybox true"
    )
    two.run(f"{in_shoal} run --name look --network none -v ledger:/data busybox true")
    said = migrate(hosts, "back", "ledger", fails=True)
    assert all(text in said for text in ("make it active", "Shoal's service dump", "Shoal's container"))
    one.run("docker node update --availability active p2; shoal service rm dump")
    two.run(f"{in_shoal} rm look")
    one.run("docker service rm ledger")
    assert "ledger was removed from Docker" in migrate(hosts, "back", "ledger", fails=True)
    assert two.run("shoal ps -q") == task


def test_a_return_does_not_end_a_job_or_a_service_that_only_shoal_has_started(hosts: Hosts) -> None:
    one = hosts["p1"]
    stack = "--label com.docker.stack.namespace=shop"
    one.run(f"{CREATE} {stack} --name site --replicas 0 busybox sleep 9999")
    one.run(f"{CREATE} {stack} --name import --mode replicated-job busybox true")
    wait_in_docker(hosts, "import", "0/1 (1/1 completed)")
    migrate(hosts, "prepare", *hosts.package())
    migrate(hosts, "switch", "-f", "shop")
    one.run("shoal service scale site=1; shoal service update --detach --args 'sleep 9999' import")

    def states() -> list[str]:
        return [task["Status"]["State"] for task in one.client.get("/tasks")]

    wait_for(lambda: states().count("running") == 2, "both run in Shoal", 60)
    said = migrate(hosts, "back", "shop", fails=True)
    assert all(text in said for text in ("the job import is running", "site had no replicas in Docker"))
    assert states().count("running") == 2
    one.run("shoal service scale site=0; shoal service rm import")
    wait_for(lambda: not any(host.run("shoal ps -q") for host in hosts.hosts.values()), "both have stopped", 60)
    migrate(hosts, "back", "shop")


def test_a_group_that_docker_cannot_run_any_more_ends_up_in_shoal_as_it_was(hosts: Hosts) -> None:
    start_ledger(hosts)
    with customer(hosts, "GET", "http://10.99.0.2:8082/cgi-bin/add?{}") as asked:
        migrate(hosts, "switch", "-f", "ledger")
        hosts["p1"].run("shoal service update --env-add RELEASE=2 ledger")
        before = hosts["p1"].client.get("/services/ledger")["Spec"]
        hosts["p2"].run("docker tag busybox good; tar -cT /dev/null | docker import - busybox")
        assert "runs in Shoal again" in migrate(hosts, "back", "--timeout", "15s", "ledger", fails=True)
        assert hosts["p1"].client.get("/services/ledger")["Spec"] == before
        assert "Group ledger: in Shoal" in migrate(hosts, "status")
        assert hosts["p1"].run("curl -sS -m 30 10.99.0.2:8082/cgi-bin/add?0") == "ok"
        hosts["p2"].run("docker tag good busybox")
    check_ledger(hosts, asked)


def test_a_service_that_was_down_when_it_left_stays_in_shoal_if_docker_still_cannot_run_it(hosts: Hosts) -> None:
    one, two = hosts["p1"], hosts["p2"]
    start_ledger(hosts)
    one.run("docker node update --availability pause p1")
    two.run("docker tag busybox good; tar -cT /dev/null | docker import - busybox; docker kill $(docker ps -q)")
    wait_in_docker(hosts, "ledger", "0/1")
    # from the laptop, the switch would copy the broken image to Shoal
    one.run("shoal migrate switch --here ledger", json.dumps({"timeout_seconds": 60}).encode())
    one.run("docker node update --availability active p1")
    with customer(hosts, "GET", "http://10.99.0.2:8082/cgi-bin/add?{}") as asked:
        wait_for(lambda: one.client.get("/tasks")[-1]["Status"]["State"] == "running", "it runs in Shoal", 60)
        assert "runs in Shoal again" in migrate(hosts, "back", "--timeout", "15s", "ledger", fails=True)
        assert one.run("curl -sS -m 30 10.99.0.2:8082/cgi-bin/add?0") == "ok"
        # it may return once it is stopped on purpose
        one.run("shoal service scale ledger=0")
        assert "keeps a constraint" in migrate(hosts, "back", "--timeout", "15s", "ledger")
        two.run("docker tag good busybox")
        wait_in_docker(hosts, "ledger", "1/1")
    check_ledger(hosts, asked, "node.id==" + two.run("docker info -f {{.Swarm.NodeID}}").strip())


def test_a_scheduled_service_keeps_its_schedule_and_stays_with_its_data(hosts: Hosts) -> None:
    one, two = hosts["p1"], hosts["p2"]
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@yearly"}
    flags = " ".join(f"--label {key}={value}" for key, value in labels.items())
    mount = "--mount src=rows,dst=/r"
    one.run(f"{CREATE} --name report {flags} --replicas 0 --restart-condition none {mount} busybox true")
    two.run("docker run --rm -v rows:/r busybox touch /r/kept")
    migrate(hosts, "prepare", *hosts.package())
    migrate(hosts, "switch", "-f", "report")
    assert one.client.get("/services/report")["Spec"]["Labels"] == labels
    migrate(hosts, "back", "report")
    spec = json.loads(one.run("docker service inspect report"))[0]["Spec"]
    assert spec["Labels"] == labels
    worker = two.run("docker info -f {{.Swarm.NodeID}}").strip()
    assert spec["TaskTemplate"]["Placement"]["Constraints"] == [f"node.id=={worker}"]
    assert two.run("docker run --rm -v rows:/r busybox ls /r") == "kept\n"


@pytest.mark.parametrize("mount", ["", "--mount src=site,dst=/data"], ids=["stateless", "with_data"])
def test_a_service_that_keeps_crashing_in_the_other_swarm_stays_where_it_works(hosts: Hosts, mount: str) -> None:
    one = hosts["p1"]
    script = """grep -q overlay2 /proc/self/mountinfo && engine=docker || engine=shoal
    [ $CRASH = $engine ] || exec httpd -f -h /www; sleep 1; exit 1"""
    flags = f"--name site {mount} -e CRASH=shoal --constraint node.role==worker -p mode=host,published=8082,target=80"
    one.run(f'{CREATE} {flags} --restart-delay 1s busybox sh -c "$(cat)"', script.encode())
    wait_in_docker(hosts, "site", "1/1")
    migrate(hosts, "prepare", *hosts.package())
    visit = "curl -sS -m 30 --retry 10 --retry-connrefused 10.99.0.2:8082"
    assert "runs in Docker again" in migrate(hosts, "switch", "-f", "--timeout", "15s", "site", fails=True)
    assert one.run(visit) == "hello\n"
    one.run("docker service update -q --env-add CRASH=never site")
    migrate(hosts, "switch", "-f", "site")
    one.run("docker service update --detach --env-add CRASH=docker site")
    assert "keep running in Docker" in migrate(hosts, "back", "--timeout", "15s", "site", fails=True)
    assert "Group site: in Shoal" in migrate(hosts, "status")
    assert one.run(visit) == "hello\n"


def test_a_global_database_does_not_return_to_a_node_that_its_data_has_left(hosts: Hosts) -> None:
    one, two = hosts["p1"], hosts["p2"]
    one.run("docker node update --label-add db=1 p2")
    flags = (
        "--mode global --constraint node.labels.db==1 --mount src=db,dst=/data -p mode=host,published=8082,target=80"
    )
    one.run(f"{CREATE} --name db {flags} busybox httpd -f -h /data")
    wait_in_docker(hosts, "db", "1/1")
    two.run("docker exec $(docker ps -q) sh -c 'echo orders >/data/index.html'")
    migrate(hosts, "prepare", *hosts.package())
    migrate(hosts, "switch", "-f", "db")
    one.run("shoal node update --label-rm db p2")
    wait_for(lambda: not two.run("shoal ps -q"), "it has stopped", 60)
    one.run("shoal volume move db p1; shoal node update --label-add db=1 p1")
    visit = "curl -sS -m 30 --retry 10 --retry-connrefused 10.99.0.1:8082"
    assert one.run(visit) == "orders\n"
    two.run("docker container prune -f; docker volume rm -f db")
    assert "runs in Shoal again" in migrate(hosts, "back", "--timeout", "15s", "db", fails=True)
    assert one.run(visit) == "orders\n"
    one.run("docker node update --label-rm db p2; docker node update --label-add db=1 p1")
    migrate(hosts, "back", "db")
    assert one.run(visit) == "orders\n"


def test_a_switch_ends_without_the_laptop_and_returns_if_it_fails(hosts: Hosts) -> None:
    start_ledger(hosts)
    with customer(hosts, "GET", "http://10.99.0.2:8082/cgi-bin/add?{}") as asked:
        assert interrupt(hosts, "switch", "ports are held", lambda pid: os.killpg(pid, signal.SIGKILL))
        wait_for(lambda: "Group ledger: in Shoal" in migrate(hosts, "status"), "the node has completed it", 120)
        migrate(hosts, "back", "ledger")
        order, switch = json.dumps({"timeout_seconds": 20}).encode(), "! shoal migrate switch --here ledger 2>&1"
        # without an image, Docker's task is left alone; with one that doesn't start, the data returns
        for host in hosts.hosts.values():
            host.run("shoal image rm busybox")
        said = hosts["p1"].run(switch, order)
        assert all(text in said for text in ("can't be prepared", "runs in Docker again"))
        assert "parked" not in said
        hosts["p2"].run("tar -cT /dev/null | shoal image import - busybox")
        said = hosts["p1"].run(switch, order)
        assert all(text in said for text in ("moved the volumes", "runs in Docker again"))
    check_ledger(hosts, asked)
