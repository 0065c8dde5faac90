"""Short words for tests that drive a swarm of one node through the API."""

from ipaddress import ip_network

from tests.standby_switch import follow_switch


def init_swarm(daemon, **spec):
    request = {"ListenAddr": "127.0.0.1", "AdvertiseAddr": "127.0.0.1", "Spec": spec}
    status, answer = daemon.request("POST", "/swarm/init", request)
    assert status == 200, answer
    follow_switch(daemon)


def create(daemon, name, arguments, replicas=1, more=None, **template):
    container = {"Image": "busybox", "Args": arguments, "StopGracePeriod": 0}
    spec = {"Name": name, "TaskTemplate": {"ContainerSpec": container, **template},
            "Mode": {"Replicated": {"Replicas": replicas}}} | (more or {})  # fmt: skip
    status, answer = daemon.request("POST", "/services/create", spec)
    assert status == 201, answer
    return answer["ID"]


def get(daemon, path):
    status, answer = daemon.request("GET", path)
    assert status == 200, (path, answer)
    return answer


def unused_address(daemon, network):
    """Addresses follow from their owners' random ids, so any fixed address is taken now and then."""
    shown = get(daemon, f"/networks/{network}")
    attachments = (each for task in get(daemon, "/tasks") for each in task.get("NetworksAttachments") or ())
    taken = [address for each in attachments for address in each.get("Addresses") or ()]
    taken += [each["IPv4Address"] for each in (shown["Containers"] or {}).values()]
    taken += [each["Addr"] for one in get(daemon, "/services") for each in one["Endpoint"].get("VirtualIPs") or ()]
    used = {each.partition("/")[0] for each in taken}
    _gateway, *addresses = ip_network(shown["IPAM"]["Config"][0]["Subnet"]).hosts()
    return next(str(each) for each in addresses if str(each) not in used)


def tasks_of(daemon, service):
    return [task for task in get(daemon, "/tasks") if task["ServiceID"] == service]


def running(daemon, service):
    return [task for task in tasks_of(daemon, service)
            if task["DesiredState"] == "running" and task["Status"]["State"] == "running"]  # fmt: skip


def count_lines(daemon, container):
    return [int(line) for line in daemon.docker("logs", container).stdout.splitlines()]


def exit_of(task):
    """Return a task's state, the code of its container, and its error."""
    status = task["Status"]
    return status["State"], status.get("ContainerStatus", {}).get("ExitCode"), status.get("Err", "")
