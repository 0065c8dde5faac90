"""Network references, and the `until` filter."""

from __future__ import annotations

from urllib.parse import quote

from shoal.core.networks.kinds import PREDEFINED
from shoal.model.specs import NetworkSpec
from tests.doubles.http import Api, run_api


def test_predefined_network_is_found_by_its_id_in_a_service() -> None:
    async def test(api: Api) -> None:
        for network in PREDEFINED.values():
            assert (await api.get(f"/networks/{network.id}"))["Name"] == network.spec.name
        assert (await api.get("/networks/host"))["Scope"] == "local"
        assert (await api.get("/networks/host?scope=swarm"))["Id"] in PREDEFINED
        refused = await api.call("DELETE", f"/networks/{next(iter(PREDEFINED))}")
        assert (refused.status, "pre-defined" in refused.message) == (403, True)

    run_api(test)


def test_shared_name_refers_to_the_swarm_network() -> None:
    async def test(api: Api) -> None:
        own = (await api.call("POST", "/networks/create", {"Name": "both", "Driver": "bridge"})).json["Id"]
        refused = await api.call("POST", "/networks/create", {"Name": "both", "Driver": "overlay"})
        assert (refused.status, "network with name both already exists" in refused.message) == (409, True)
        # on another node the name is free
        manager = api.daemon.manager()
        assert manager is not None
        shared = await manager.control.networks.create(NetworkSpec(name="both", driver="overlay"), "")
        assert (await api.get("/networks/both"))["Id"] == shared
        assert (await api.get("/networks/both?scope=local"))["Id"] == own
        assert (await api.get(f"/networks/{own}"))["Scope"] == "local"
        refused = await api.call("DELETE", "/networks/both")
        assert refused.status == 400
        assert own[:12] in refused.message
        assert shared[:12] in refused.message
        assert (await api.call("DELETE", f"/networks/{own}")).status == 204
        assert (await api.call("DELETE", "/networks/both")).status == 204

    run_api(test)


def test_until_filter_accepts_dates_and_ages() -> None:
    async def test(api: Api) -> None:
        filters = quote('{"until":["2020-01-02T15:04"]}')
        assert (await api.call("POST", f"/containers/prune?filters={filters}")).status == 200
        wrong = quote('{"until":["soon"]}')
        refused = await api.call("POST", f"/containers/prune?filters={wrong}")
        assert (refused.status, "until=soon" in refused.message) == (400, True)

    run_api(test)
