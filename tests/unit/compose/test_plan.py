"""The lines of a plan, from what the manager forecasts."""

import pytest

from shoal.compose.plan import KEEP, UPDATE, differences, forecast_change, payload_change

SPEC = {"Mode": {"Replicated": {"Replicas": 1}}, "TaskTemplate": {"ContainerSpec": {"Image": "a"}}}
NO_EFFECTS = {"Replaced": [], "Kept": [], "Stopped": [], "Started": 0, "Canaries": 0, "NewData": [], "Warnings": []}
NO_EFFECTS["IsRun"] = False


def change(after=SPEC, flags=None, **effects):
    return forecast_change({"Name": "web", "Before": SPEC, "After": after, **NO_EFFECTS, **effects}, **(flags or {}))


@pytest.mark.parametrize(
    ("kind", "data", "has_new_data", "fields"),
    [
        ("config", "YQ==", None, ()),
        ("config", "YWI=", True, ("Data: 1 bytes -> 2 bytes",)),
        ("secret", "YWI=", True, ("Data: changed",)),
        ("secret", "YWI=", None, ("Data: compared by the manager",)),
        ("secret", "YQ==", False, ()),
    ],
)
def test_new_data_is_named_but_not_shown(kind, data, has_new_data, fields):
    desired = {"Name": "n", "Labels": {}, "Data": data}
    found = payload_change(kind, desired, {"Data": "YQ=="}, has_new_data)
    assert (found.action, found.fields) == ("update" if fields else "keep", fields)
    assert payload_change(kind, desired, None, None).action == "create"


def test_the_fate_of_tasks_is_told():
    after = SPEC | {"TaskTemplate": {"ContainerSpec": {"Image": "b"}}}
    found = change(after, Replaced=[str(slot) for slot in range(1, 23)], Canaries=1, Stopped=["23"], Started=2)
    assert (found.action, found.replaces_tasks, found.fields) == (
        "update",
        True,
        ("TaskTemplate.ContainerSpec.Image: a -> b",),
    )
    assert found.effects[0].endswith("web.20 and 2 more")
    assert found.effects[1:] == ("waits for promotion after 1 of them", "stops web.23", "starts 2 new tasks")
    assert change(Replaced=["1"], NewData=["config c"]).fields == ("config c: new data",)
    # the manager keeps the tasks, so the two templates mean the same
    assert change(after, Kept=["1"]).action == "keep"


def test_reasons_that_the_files_do_not_show_are_told():
    assert "uses their secrets" in change(flags={"is_outside": True}).effects[0]
    assert "if the build changes the image" in change(flags={"is_built": True}, Kept=["1"]).effects[0]


def test_options_of_volume_drivers_are_never_shown():
    def mounts(password):
        return {"Mounts": [{"Target": "/a", "DriverConfig": {"password": password}}]}

    assert differences(mounts("new"), mounts("old"), "C") == ["C.Mounts[0].DriverConfig: changed"]
    assert differences(mounts("new"), {}, "C") == ["C.Mounts: nothing -> [{Target: /a, DriverConfig: …}]"]
    assert differences({"ForceUpdate": 1}, {"ForceUpdate": 0}) == []


def test_a_service_whose_tasks_are_replaced_changes_although_its_spec_stays():
    same = {"Name": "web", "Before": SPEC, "After": SPEC, **NO_EFFECTS}
    assert [forecast_change(same | {"Replaced": slots}).action for slots in ([], ["1"])] == [KEEP, UPDATE]


def test_the_password_of_a_variable_is_not_printed_in_a_command():
    def spec(word):
        return {"TaskTemplate": {"ContainerSpec": {"Env": [f"DB_PASSWORD={word}"], "Args": ["connect", word]}}}

    change = forecast_change({"Name": "web", "Before": spec("first-horse"), "After": spec("other-horse"), **NO_EFFECTS})
    assert "Args" in str(change.fields)
    assert "horse" not in str(change.fields)
