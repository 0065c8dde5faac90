import msgspec
import pytest

from shoal.core.deployments.early_removals import reason_to_go_first
from shoal.model.specs import ServiceSpec


def volume(name, export="", subpath="", **further):
    options = {"Subpath": subpath}
    if export:
        options["DriverConfig"] = {"Options": {"type": "nfs", "o": "addr=10.0.0.9", "device": f":{export}"}}
    return {"Type": "volume", "Source": name, "Target": "/data", "VolumeOptions": options, **further}


def folder(path):
    return {"Type": "bind", "Source": path, "Target": "/data"}


def spec(name, mount):
    template = {"ContainerSpec": {"Image": "db", "Mounts": [mount]}}
    return msgspec.convert({"Name": name, "TaskTemplate": template}, ServiceSpec)


@pytest.mark.parametrize(
    ("old", "new", "goes_first"),
    [
        (volume("data"), volume("data"), True),
        (volume("data"), volume("other"), False),
        (volume("data"), volume("data", ReadOnly=True), False),
        (volume("data-{{.Task.Slot}}"), volume("data-1"), True),
        (folder("/srv/data"), folder("/srv/data/"), True),
        (folder("/srv/db.sqlite"), folder("/srv/db.sqlite"), True),
        (volume("data", "/shop"), volume("renamed", "/shop"), True),
        (volume("data", "/shop", "db"), volume("renamed", "/shop"), True),
        (volume("data", "/shop", "db"), volume("renamed", "/shop", "queue"), False),
        (volume("data", "/shop"), volume("renamed", "/blog"), False),
    ],
)
def test_a_pruned_service_goes_first_if_another_writes_to_its_data_under_any_name(old, new, goes_first):
    reason = reason_to_go_first(spec("db", old), [spec("postgres", new)], present=["db"])
    assert reason == ("postgres writes to its data" if goes_first else "")
