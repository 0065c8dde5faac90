"""What `shoal migrate` decides."""

from __future__ import annotations

import pytest

from shoal.core.bootstrap import check_init_request
from shoal.core.cluster.given_ids import check_expected
from shoal.core.migrate.docker_placement import PlacementStep, reason_not_to_return, steps_back
from shoal.core.migrate.inventory import (
    SERVICE_NAME_LABEL,
    Group,
    Member,
    Place,
    find_groups,
    place_of,
    read_members,
    reason_to_stop_first,
    uses_volume,
)
from shoal.core.migrate.obstacles import (
    DockerHost,
    find_notes,
    find_notes_of_work,
    find_obstacles,
    find_obstacles_back,
    find_obstacles_to_finish,
    find_work_that_a_return_ends,
)
from shoal.core.migrate.parking import NOWHERE, PARKED, parked, resumed, unparked
from shoal.core.migrate.plans import SWITCHED, Entry, as_planned, located, plan_return, plan_switch, volumes_to_move
from shoal.core.migrate.translation import (
    adoption_request,
    has_chosen_subnet,
    is_readable,
    network_differences,
    network_request,
    overlapping_routes,
    reason_for_another_subnet,
)
from shoal.core.settings.swarm import EXPECTED_NODES
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.specs import InitRequest

CHOSEN = {"TargetPort": 80, "Protocol": "tcp", "PublishMode": "ingress"}
BY_SLOT = {"Type": "volume", "Source": "data-{{.Task.Slot}}"}


def spec(name: str, *mounts: dict, mode: str = "Replicated", replicas=2, networks=(), labels=None, **container) -> dict:
    return {
        "Name": name,
        "Labels": labels or {},
        "Mode": {mode: {"Replicas": replicas} if mode == "Replicated" else {}},
        "EndpointSpec": {},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "app", "Mounts": list(mounts), **container},
            "Networks": [{"Target": each} for each in networks],
            "Placement": {"Constraints": ["node.role==worker"]},
        },
    }


def place(on: str) -> Place:
    """A letter for the node of each slot; a space if there is no such slot."""
    slots = {slot: node for slot, node in enumerate(on, 1) if node != " "}
    return Place(node_ids=tuple(sorted(set(slots.values()))), running_count=len(slots), slots=slots)


def member(name: str, *mounts: dict, on: str = "", **more) -> Member:
    return Member(id=name, spec=spec(name, *mounts, **more), place=place(on))


def group(*members: Member) -> Group:
    return Group(name="g", members=members)


def return_plan(left: Member, in_shoal: Place, **volumes: list[str]) -> Entry:
    entry = Entry(group="g", state=SWITCHED, places={left.name: left.place})
    return plan_return(entry, group(left), {left.name: replace(left, place=in_shoal)}, volumes)


def returning(left: Member, in_shoal: Place, **volumes: list[str]) -> Member:
    return as_planned(group(left), return_plan(left, in_shoal, **volumes)).members[0]


def volume(name: str) -> dict:
    return {"Type": "volume", "Source": name}


def bind(path: str, **more) -> dict:
    return {"Type": "bind", "Source": path, **more}


def task(node: str, state: str, created: str, slot: int = 1, container: str = "c") -> dict:
    status = {"State": state, "ContainerStatus": {"ContainerID": container}}
    return {
        "ServiceID": "a",
        "NodeID": node,
        "Slot": slot,
        "CreatedAt": created,
        "DesiredState": state,
        "Status": status,
    }


def test_services_move_together_if_they_share_a_stack_a_network_or_data() -> None:
    stack = {"com.docker.stack.namespace": "shop"}
    members = [
        member("shop_a", labels=stack),
        member("tool", volume("db-2"), networks=["net"]),
        member("shop_b", labels=stack, networks=["net"]),
        member("x", volume("db-{{.Task.Slot}}"), bind("/srv")),
        member("y", bind("/srv/files")),
        member("one", bind("/srv", ReadOnly=True), bind("/run/docker.sock"), networks=["host"]),
        member("two", bind("/run/docker.sock"), networks=["host"]),
    ]
    assert [(each.name, len(each.members)) for each in find_groups(members)] == [("one", 1), ("shop", 5), ("two", 1)]


def test_members_are_read_as_they_were_before_parking() -> None:
    original = spec("a", networks=["id1"])
    services = [
        {"ID": "a", "Spec": parked(original, [{**CHOSEN, "PublishedPort": 80}])},
        {"ID": "b", "Spec": spec("cron", Image="crazymax/swarm-cronjob:1")},
    ]
    (found,) = read_members(services, [task("n", "shutdown", "1")], {"id1": "net"})
    assert (found.spec, found.is_parked, found.place.node_ids) == (spec("a", networks=["net"]), True, ("n",))
    assert (group(found).ports, group(found, member("j", mode="GlobalJob")).lasting) == (["80/tcp"], [found])


def test_a_slot_is_where_its_task_runs_or_last_ran() -> None:
    tasks = [task("old", "shutdown", "1"), task("now", "running", "2"), task("next", "starting", "3")]
    tasks += [task("never", "rejected", "5", 2, container=""), task("last", "failed", "4", 2)]
    tasks += [task("scaled-down", "remove", "6", 3)]
    assert place_of(tasks) == Place(node_ids=("last", "now"), running_count=1, slots={1: "now", 2: "last"})
    assert place_of([task("global", "running", "1", slot=0)]).slots == {}


def test_slots_that_run_count_before_what_is_left_of_others() -> None:
    found = place_of([task("a", "shutdown", "1"), task("b", "running", "2", 2)])
    assert replace(member("db", volume("data"), replicas=1), place=found).tied_slots == {2: "b"}


def test_a_stale_volume_stays() -> None:
    both = group(member("db", volume("data"), on="a"), member("idle", volume("{{.Service.Name}}-{{.Node.ID}}")))
    names = ["data", "idle-x", "other-x"]
    assert volumes_to_move(both, {"a": names, "b": names}) == {"a": ["data", "idle-x"], "b": ["idle-x"]}
    assert not uses_volume(member("db", volume("d.{{.Task.Slot}}")), "d.x")


@pytest.mark.parametrize(
    ("one", "reason"),
    [
        (member("a"), ""),
        (member("a", bind("/srv")), "a has data"),
        (member("a", networks=["host"]), "a uses the host's network"),
        (member("a", labels={"swarm.cronjob.enable": "true"}), "a has a schedule"),
    ],
)
def test_some_groups_must_not_run_twice(one: Member, reason: str) -> None:
    assert reason_to_stop_first(group(one)) == reason


@pytest.mark.parametrize("mode", ["Replicated", "Global"])
def test_parking_can_be_repeated_and_undone_and_keeps_the_ports_that_docker_chose(mode: str) -> None:
    fixed, chosen = {**CHOSEN, "PublishedPort": 80}, {**CHOSEN, "PublishedPort": 30001}
    original = {
        **spec("a", mode=mode, labels={"swarm.cronjob.enable": "true"}),
        "EndpointSpec": {"Ports": [CHOSEN, fixed]},
    }
    stopped = parked(original, [fixed, chosen])
    assert (list(stopped["Labels"]), stopped["EndpointSpec"]) == ([PARKED], {})
    assert (
        stopped["Mode"] == {"Replicated": {"Replicas": 0}}
        or NOWHERE in stopped["TaskTemplate"]["Placement"]["Constraints"]
    )
    started = resumed(stopped, 2, ["node.id!=b"])
    assert resumed(original, 2, ["node.id!=b"]) == original
    assert resumed(started, 1, ["node.id!=b"]) == started, "no slot is dropped when a step is repeated"
    assert started["TaskTemplate"]["Placement"]["Constraints"] == ["node.role==worker", "node.id!=b"]
    assert parked(stopped, []) == parked(started, []) == stopped
    assert unparked(started)[0] == {**original, "EndpointSpec": {"Ports": [chosen, fixed]}}


def test_specs_get_shoals_ids_and_are_otherwise_unchanged() -> None:
    job = member("a", mode="ReplicatedJob", Secrets=[{"SecretName": "key", "SecretID": "old"}])
    found = adoption_request(job, {("Secret", "key"): "new"}, awaits_start=True)
    assert found["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"][0]["SecretID"] == "new"
    assert (found["Completed"], found["AwaitStart"]) == (True, True)
    assert adoption_request(member("a"), {}, awaits_start=False)["Spec"] == spec("a")


def test_tasks_start_where_their_data_is() -> None:
    db, web = member("db", volume("data"), on="b b"), member("web", on="ab")
    assert adoption_request(db, {}, True)["Slots"] == [{"Slot": 1, "NodeID": "b"}, {"Slot": 3, "NodeID": "b"}]
    assert steps_back(db, "abc") == [PlacementStep(replicas=2, constraints=("node.id!=a", "node.id!=c"))]
    assert (adoption_request(web, {}, True)["Slots"], steps_back(web, "abc")) == ([], [PlacementStep(replicas=2)])


def test_slots_with_their_own_data_return_one_by_one() -> None:
    first = PlacementStep(replicas=1, constraints=("node.id!=a", "node.id!=b"), node_id="c")
    second = PlacementStep(replicas=2, constraints=("node.id!=b",), node_id="a")
    assert steps_back(member("db", BY_SLOT, on="ca"), "abc") == [first, second]
    third = PlacementStep(replicas=3, constraints=("node.id!=b",))
    assert steps_back(member("db", BY_SLOT, on="ca", replicas=3), "abc") == [first, second, third]


def test_a_slot_returns_to_where_its_data_is_by_now() -> None:
    db = member("db", BY_SLOT, on="ab")
    assert returning(db, place("c")).tied_slots == {1: "c", 2: "b"}
    assert returning(db, place("bac")).tied_slots == {1: "b", 2: "a"}
    assert returning(db, Place()) == db
    assert returning(member("db", volume("data"), on="ab"), place("c")).tied_slots == {1: "c"}


@pytest.mark.parametrize("mode", ["Replicated", "Global"])
@pytest.mark.parametrize(
    ("in_docker", "in_shoal", "expected"), [(0, 0, 0), (0, 1, 1), (0, 2, 1), (1, 2, 1), (2, 1, 2), (2, 0, 2)]
)
def test_a_service_that_has_run_in_either_swarm_must_run_after_its_return(mode, in_docker, in_shoal, expected) -> None:
    left = Member(id="web", spec=spec("web", mode=mode), place=Place(node_ids=("a", "b"), running_count=in_docker))
    assert returning(left, Place(node_ids=("a", "b"), running_count=in_shoal)).expected_count == expected


@pytest.mark.parametrize(("in_docker", "in_shoal"), [("a", ""), ("", "a")])
def test_no_move_waits_for_a_scheduled_run(in_docker: str, in_shoal: str) -> None:
    report = member("report", on=in_docker, labels={"swarm.cronjob.enable": "true"})
    assert returning(report, place(in_shoal)).expected_count == 1, "a server that the schedule restarts"
    report.spec["TaskTemplate"]["RestartPolicy"] = {"Condition": "none"}
    assert returning(report, place(in_shoal)).expected_count == 0


@pytest.mark.parametrize(
    ("on", "text"), [("", ""), ("aaa", ""), ("cab", ""), ("a a", "number them anew"), ("aba", "each on another")]
)
def test_docker_cannot_put_every_arrangement_of_slots_back(on: str, text: str) -> None:
    reason = reason_not_to_return(member("db", BY_SLOT, on=on, replicas=3))
    assert text in reason if text else not reason
    assert not reason_not_to_return(member("db", volume("data"), on=on, replicas=3))


def test_preferences_keep_docker_from_putting_slots_back() -> None:
    db = member("db", BY_SLOT, on="ab")
    db.spec["TaskTemplate"]["Placement"]["Preferences"] = [{"Spread": {"SpreadDescriptor": "node.labels.rack"}}]
    assert "preferences" in reason_not_to_return(db)


def test_other_objects() -> None:
    options = {"com.docker.network.driver.overlay.vxlanid_list": "4097", "encrypted": ""}
    assert network_request({"Id": "x", "Name": "n", "Options": options}) == {"Name": "n", "Options": {"encrypted": ""}}
    assert not is_readable({"Spec": {"Templating": {"Name": "golang"}}})


@pytest.mark.parametrize(
    ("subnets", "swarm", "expected"),
    [
        (["10.0.1.0/24"], {}, True),
        (["10.0.0.0/16"], {}, False),
        (["172.30.0.0/24"], {}, False),
        (["172.30.0.64/26"], {"DefaultAddrPool": ["172.30.0.0/16"], "SubnetSize": 26}, True),
        (["10.0.1.0/24", "fd00::/64"], {}, False),
        ([], {}, False),
    ],
)
def test_only_a_subnet_such_as_docker_chooses_may_change(subnets: list, swarm: dict, expected: bool) -> None:
    assert has_chosen_subnet({"IPAM": {"Config": [{"Subnet": each} for each in subnets]}}, swarm) is expected


@pytest.mark.parametrize(
    ("subnet", "route", "overlaps", "changes"),
    [
        ("10.0.2.0/24", "10.0.2.0/24", True, True),
        ("10.0.2.0/24", "10.0.0.0/16", True, True),
        ("10.0.2.0/24", "10.0.2.16/28", True, True),
        ("10.0.2.0/24", "10.0.0.0/8", True, False),
        ("10.0.2.0/24", "10.0.3.0/24", False, False),
        ("172.30.0.0/24", "172.30.0.0/16", True, False),
        ("fd00::/64", "10.0.0.0/8", False, False),
    ],
)
def test_a_copy_of_a_network_avoids_the_routes_of_hosts_if_it_can(subnet, route, overlaps, changes) -> None:
    network = {"IPAM": {"Config": [{"Subnet": subnet}]}}
    assert bool(overlapping_routes(network, [route])) is overlaps
    assert (route in reason_for_another_subnet(network, {}, (), [route])) is changes


def test_a_copy_of_a_network_may_only_differ_by_being_encrypted() -> None:
    encrypted = {"Options": {"encrypted": ""}}
    assert network_differences({"Internal": False, "Options": None}, encrypted) == []
    assert network_differences({"Internal": True, **encrypted}, {}) == ["Internal", "encryption"]


def container(service: str, *volumes: str) -> dict:
    mounts = [{"Type": "volume", "Name": name, "Destination": "/d"} for name in volumes]
    return {"Id": "c" * 64, "State": "running", "Labels": {SERVICE_NAME_LABEL: service}, "Mounts": mounts}


def binding(path: str) -> dict:
    return {**container("backup"), "Mounts": [bind(path)]}


DB = member("db", volume("data"), on="a")
HOST = DockerHost(
    name="one",
    node_id="a",
    containers=(container("db", "data"), container("other")),
    volumes=({"Name": "data", "Driver": "local", "Options": None},),
    shoal_volumes=("unrelated",),
)


@pytest.mark.parametrize(
    ("other", "changes", "text"),
    [
        (member("taken"), {}, "a service of this name"),
        (member("x", volume("v-{{.Task.ID}}")), {}, "would get another name"),
        (member("x", BY_SLOT, on="a a"), {}, "no way back"),
        (member("x"), {"is_active": False}, "make it active"),
        (member("x"), {"can_rename": False}, "different mounts"),
        (member("x"), {"remaps_users": True}, "other owners"),
        (member("x", bind("/var/lib/docker/volumes/data/_data", ReadOnly=True)), {}, "data by its name"),
        (member("x"), {"root": "/d", "containers": (binding("/d/volumes/data/"),)}, "backup mounts /d/volumes/data/"),
        (member("x"), {"shoal_volumes": ("data",)}, "Shoal has a volume data"),
        (member("x"), {"containers": (container("", "data"),)}, "uses data, and doesn't move"),
        (replace(member("x", mode="GlobalJob"), is_busy=True), {}, "the job x is running"),
        (member("x"), {"containers": (container("x"),)}, "no task of x is healthy"),
        (member("x", on="a"), {"containers": (container("x", "f" * 64),)}, "anonymous volume at /d"),
    ],
)
def test_obstacles(other: Member, changes: dict, text: str) -> None:
    (obstacle,) = find_obstacles(group(DB, other), [replace(HOST, **changes)], ["taken"], False)
    assert text in obstacle


def test_a_container_that_never_started_only_matters_if_it_is_of_no_member() -> None:
    job, plain = ({**container(name, "data"), "State": "created"} for name in ("job", ""))
    host = replace(HOST, containers=(job, plain))
    (obstacle,) = find_obstacles(group(DB, member("job", mode="GlobalJob")), [host], [], False)
    assert obstacle.endswith("doesn't move: remove it")


def test_anonymous_volumes_may_be_given_up() -> None:
    assert not list(find_obstacles(group(DB), [replace(HOST, containers=(container("db", "f"),))], [], True))


MOVED = replace(HOST, containers=(), shoal_containers=HOST.containers, shoal_volumes=("data", "unrelated"))
ENDED = {**container("", "data"), "State": "exited"}


@pytest.mark.parametrize(
    ("changes", "staying", "texts"),
    [
        ({}, [member("x", volume("unrelated"))], []),
        ({"shoal_containers": (container("x", "data"),)}, [member("x", volume("data"))], ["Shoal's service x"]),
        ({"shoal_containers": (ENDED, container("", "unrelated"))}, [], ["Shoal's container ccc"]),
        ({"containers": (ENDED, {**ENDED, "State": "created"})}, [], ["Docker's container ccc"]),
        ({"is_active": False}, [], ["make it active"]),
        ({"is_active": False, "node_id": "b", "shoal_volumes": ()}, [], []),
    ],
)
def test_obstacles_on_the_way_back(changes: dict, staying: list, texts: list) -> None:
    found = find_obstacles_back(group(DB), [replace(MOVED, **changes)], staying)
    assert all(text in obstacle for text, obstacle in zip(texts, found, strict=True))


@pytest.mark.parametrize(
    ("more", "text"),
    [
        ({"mode": "ReplicatedJob"}, "wait until it has ended"),
        ({"replicas": 0}, "scale it to 0 in Shoal"),
        ({"replicas": 0, "labels": {"swarm.cronjob.enable": "true"}}, "scale it to 0 in Shoal"),
        ({"labels": {"swarm.cronjob.enable": "true"}}, ""),
        ({"mode": "Global"}, ""),
        ({}, ""),
    ],
)
def test_a_return_is_refused_while_shoal_runs_what_docker_would_not_start(more: dict, text: str) -> None:
    app = member("app", **more)
    found = find_work_that_a_return_ends(group(app), {"app": replace(app, is_busy=True)})
    assert [text in each for each in found] == [True] * bool(text)
    assert not list(find_work_that_a_return_ends(group(app), {"app": app, "other": replace(DB, is_busy=True)}))


@pytest.mark.parametrize(
    ("desired", "state", "is_busy"),
    [
        ("complete", "running", True),
        ("ready", "ready", True),
        ("running", "pending", True),
        ("complete", "complete", False),
        ("running", "failed", False),
        ("shutdown", "running", False),
    ],
)
def test_a_service_is_busy_also_between_two_attempts(desired: str, state: str, is_busy: bool) -> None:
    tasks = [task("n", "failed", "1"), {**task("n", state, "2"), "DesiredState": desired}]
    (found,) = read_members([{"ID": "a", "Spec": spec("app")}], tasks, {})
    assert found.is_busy == is_busy


def running_once(is_busy: bool, **more) -> Member:
    app = replace(member("app", on="a", **more), is_busy=is_busy)
    app.spec["TaskTemplate"]["RestartPolicy"] = {"Condition": "on-failure"}
    return app


@pytest.mark.parametrize("more", [{"replicas": 0}, {"replicas": 1}, {"mode": "Global"}])
@pytest.mark.parametrize("is_busy", [False, True])
def test_no_move_ends_a_scheduled_run_or_starts_one_without_a_word(more: dict, is_busy: bool) -> None:
    app = running_once(is_busy, labels={"swarm.cronjob.enable": "true"}, **more)
    for found in (find_obstacles(group(app), [], [], False), find_work_that_a_return_ends(group(app), {"app": app})):
        assert ["a scheduled run of app" in each for each in found] == [True] * is_busy
    for notes in (find_notes(group(app), []), find_notes_of_work(app)):
        assert ["runs once with each move" in each for each in notes] == [True] * (more != {"replicas": 0})


@pytest.mark.parametrize(
    ("more", "remedy"), [({"replicas": 1}, "scale it to 0"), ({"mode": "Global"}, "remove it"), ({"replicas": 0}, "")]
)
def test_no_move_repeats_a_service_that_has_ended_without_a_word(more: dict, remedy: str) -> None:
    app = running_once(False, **more)
    assert [remedy in each for each in find_obstacles(group(app), [], [], False)] == [True] * bool(remedy)
    back = find_work_that_a_return_ends(group(app), {"app": app})
    assert ["run it again" in each and remedy in each for each in back] == [True] * bool(remedy)


@pytest.mark.parametrize("ports", [[], [CHOSEN]])
def test_no_move_ends_the_only_run_of_a_service_unless_that_has_clients(ports: list) -> None:
    app = running_once(True)
    app.spec["TaskTemplate"]["RestartPolicy"], app.spec["EndpointSpec"] = {"Condition": "none"}, {"Ports": ports}
    for found in (find_obstacles(group(app), [], [], False), find_work_that_a_return_ends(group(app), {"app": app})):
        assert ["the only run of app" in each for each in found] == [True] * (not ports)


def test_a_job_whose_schedule_cannot_be_paused_does_not_move() -> None:
    job = member("job", mode="ReplicatedJob", labels={"swarm.cronjob.enable": "true"})
    (obstacle,) = find_obstacles(group(job), [], [], False)
    assert "would go on running this job" in obstacle


def test_a_service_that_may_be_meant_to_end_moves_with_a_note() -> None:
    app = running_once(True)
    assert not list(find_obstacles(group(app), [], [], False))
    (note,) = find_notes(group(app), [])
    assert "started anew" in note


def on_hosts(node_ids: str) -> dict[str, list[str]]:
    return {each: ["data"] * (each in node_ids) for each in "abc"}


@pytest.mark.parametrize("mode", ["Replicated", "Global"])
@pytest.mark.parametrize(("holders", "home"), [("a", "a"), ("ab", "a"), ("", "a"), ("b", "b")])
def test_a_service_without_tasks_starts_where_the_hosts_have_its_volume(mode, holders, home) -> None:
    db = member("db", volume("data"), mode=mode, on="a")
    assert returning(db, Place(), **on_hosts(holders)).tied_node_ids == {home}
    plan = plan_switch(None, group(db), on_hosts(holders), stops_first=False)
    assert as_planned(group(db), plan).members[0].tied_node_ids == {home}
    assert plan.volumes == on_hosts(holders and home)


def test_each_slot_finds_its_own_volume_and_that_of_a_dropped_slot_moves_too() -> None:
    volumes = {"a": ["data-2"], "b": ["data-1"], "c": ["data-3"]}
    plan = plan_switch(None, group(member("db", BY_SLOT, on="a")), volumes, stops_first=False)
    assert (plan.places["db"].slots, plan.volumes) == ({1: "b", 2: "a"}, volumes)


@pytest.mark.parametrize(
    ("on", "replicas", "is_refused"), [("a", 1, True), ("", 1, True), ("", 0, True), ("b", 1, False)]
)
def test_no_move_chooses_among_volumes_that_no_task_tells_apart(on: str, replicas: int, is_refused: bool) -> None:
    db, volumes = group(member("db", volume("data"), on=on, replicas=replicas)), on_hosts("bc")
    docker = [DockerHost(name=each, node_id=each, volumes=HOST.volumes * len(names)) for each, names in volumes.items()]
    shoal = [DockerHost(name=each, node_id=each, shoal_volumes=tuple(names)) for each, names in volumes.items()]
    for found in (find_obstacles(db, docker, [], False), find_obstacles_back(located(db, volumes), shoal, [])):
        assert ["db has volumes on b, c" in each for each in found] == [True] * is_refused


@pytest.mark.parametrize(
    ("db", "holders", "kept"),
    [
        (member("db", volume("data"), replicas=0), "b", ("node.id==b",)),
        (member("db", volume("data"), replicas=1), "b", ("node.id==b",)),
        (replace(DB, place=replace(place("ab"), running_count=0)), "ab", ("node.id!=c",)),
        (member("db", bind("/srv"), replicas=0, on="a"), "", ("node.id==a",)),
        (member("db", volume("data"), replicas=0, on="a"), "", None),
        (member("db", volume("data"), mode="Global"), "b", None),
        (DB, "a", None),
    ],
)
def test_a_service_that_returns_without_a_running_task_keeps_a_constraint(db: Member, holders: str, kept) -> None:
    assert return_plan(db, Place(), **on_hosts(holders)).constraints.get("db") == kept


def test_a_global_service_with_data_returns_to_where_it_runs_by_now() -> None:
    in_shoal = place_of([task("a", "shutdown", "1", slot=0), task("c", "running", "2", slot=0)])
    db = returning(member("db", volume("data"), mode="Global", on="ab"), in_shoal)
    assert steps_back(db, "abc") == [PlacementStep(replicas=0, constraints=("node.id!=a", "node.id!=b"))]
    assert db.expected_count == 1


def test_dockers_swarm_only_ends_when_nothing_depends_on_it() -> None:
    def obstacles(db: Member, moved: str, *containers: dict) -> str:
        groups = [group(db, member("job", mode="GlobalJob"))]
        return "".join(find_obstacles_to_finish(groups, [moved], [replace(HOST, containers=containers)], ["net"]))

    idle = replace(DB, is_parked=True)
    plain, attached = ({**container(""), "NetworkSettings": {"Networks": {name: {}}}} for name in ("bridge", "net"))
    assert obstacles(idle, "g", plain, {**attached, "State": "exited"}) == ""
    assert "g isn't in Shoal" in obstacles(idle, "other")
    assert "after the switch: db:" in obstacles(DB, "g")
    assert "would lose the network net" in obstacles(idle, "g", attached)


def test_notes() -> None:
    job = member("j", mode="GlobalJob", Env=["A={{.Service.ID}}"])
    job.spec["EndpointSpec"]["Ports"] = [{**CHOSEN, "PublishMode": "host"}]
    notes = find_notes(group(DB, job), [HOST, replace(HOST, name="two", node_id="b")])
    texts = ("is a job", "an id that changes", "without a number", "data on two is from an earlier task")
    assert all(text in note for text, note in zip(texts, notes, strict=True))


@pytest.mark.parametrize(
    ("path", "count"),
    [("/var/lib/docker", 1), ("/var/lib/docker/volumes/", 1), ("/var/lib/docker/volumes/data2", 0), ("/", 0)],
)
def test_whoever_reads_all_of_dockers_volumes_is_named(path: str, count: int) -> None:
    hosts = [replace(HOST, containers=(binding(path),))]
    assert ["no longer find data" in note for note in find_notes(group(DB), hosts)] == [True] * count
    assert not list(find_obstacles(group(DB), hosts, [], False))


def test_a_node_only_gets_an_id_that_is_expected_and_free() -> None:
    given = "a" * 25
    check_init_request(InitRequest(node_id=given))
    check_expected(given, {EXPECTED_NODES.label: f"b,{given}"}, is_taken=False)
    for node_id, labels, text in (
        ("../x", {}, "invalid"),
        (given, {}, "isn't listed"),
        (given, {EXPECTED_NODES.label: given}, "taken"),
    ):
        with pytest.raises(InvalidArgument, match=text):
            check_expected(node_id, labels, is_taken=True)
