"""What visitors get from real kernels and gateways while links are broken, narrow or long."""

import pytest

from tests.system.lab import running_lab
from tests.system.links.site import ENTRANCES, FAILED, STATIC, Site
from tests.waiting import wait_for

pytestmark = pytest.mark.root
NETWORKS = ["plain", "encrypted"]
FLAGS = {"plain": "", "encrypted": "--opt encrypted"}


@pytest.mark.parametrize("networks", NETWORKS)
def test_traffic_avoids_a_path_without_udp_and_the_replica_that_it_cuts_off(networks):
    with running_lab(managers=1, workers=2) as lab:
        site = Site(lab, FLAGS[networks])
        site.link("w1 w2 --loss 100 --only udp")
        wait_for(lambda: "shoal node links" in site.status(), "the path is reported")
        assert site.links()[f"w1 w2 {networks}"]["State"] == "broken"
        for entrance in ENTRANCES:
            assert set(site.ask("w2", entrance)) == {"m1"}
            assert set(site.ask("m1", entrance)) <= {"m1", "w1"}
        assert "--force" not in site.status()
        lab.heal()
        wait_for(lambda: "w2" in site.ask("m1", "port"), "the replica gets visitors again")
        assert site.heard("w2", "lost") == 0


@pytest.mark.parametrize("networks", NETWORKS)
def test_open_connections_and_the_daemons_adapt_to_a_smaller_mtu(networks):
    with running_lab(managers=1, workers=2) as lab:
        site = Site(lab, FLAGS[networks])
        site.link("w2 all --mtu 1400")
        wait_for(lambda: int(site.links()["w1 w2 plain"]["MTU"]) <= 1400, "the MTU is found")
        answers = site.heard("w2", "1800")
        wait_for(lambda: site.heard("w2", "1800") > answers + 2, "the open connection goes on")
        assert site.heard("w2", "lost") == 0
        site.wait_until_served()
        assert set(site.ask("w2", "port")) == set(site.names)
        site.create("large", f"--constraint node.hostname==w2 -e FILL={'x' * 9000}", "sleep 999")
        assert {link["State"] for link in site.links().values()} == {"good"}
        lab.heal()
        wait_for(lambda: site.links()["w1 w2 plain"]["MTU"] == "1500", "the repair is noticed", 90)


@pytest.mark.parametrize("networks", NETWORKS)
def test_blips_reset_nothing(networks):
    with running_lab(managers=1, workers=2) as lab:
        site = Site(lab, FLAGS[networks])
        for name in ("w2", "w1", "m1"):
            site.link(f"{name} all --blip 5")
            wait_for(lambda: {link["State"] for link in site.links().values()} == {"good"}, "the links are good")
        assert [site.heard(name, "lost") for name in site.names] == [0, 0, 0]
        assert len(site.manager.docker("service", "ps", "-q", "web").stdout.split()) == 3
        assert {link["Blips"] for link in site.links().values()} == {"2"}


def test_requests_stay_near_until_they_queue():
    with running_lab(managers=1, workers=2) as lab:
        site = Site(lab)
        site.link("w2 all --delay 50ms")
        wait_for(lambda: set(site.ask("w2", "port", STATIC)) == {"w2"}, "the distance is known")
        for entrance in ENTRANCES:
            assert site.ask("w2", entrance, STATIC, 20).count("w2") >= 18
        under_load = site.ask("w2", "route", "/cgi-bin/slow", 120, patience_seconds=30)
        assert FAILED not in under_load
        assert under_load.count("w2") < 100
        lab.node("w2").docker("kill", "--signal=STOP", site.container("w2"))
        wait_for(lambda: "m1" in site.ask("w2", "port", STATIC), "a frozen task isn't the port's only one")


def test_no_path_is_broken_if_even_the_tunnels_filter_icmp():
    with running_lab(managers=1, workers=2) as lab:
        site = Site(lab)
        site.link("all all --loss 100 --only icmp")
        # the protocol of the packet inside VXLAN
        rule = "udp dport 4789 @th,312,8 1 counter drop"
        for node in lab.nodes:
            node.execute(
                "nft", f"table ip filter_icmp {{ chain incoming {{ type filter hook input priority 0; {rule}; }}; }}"
            )

        def dropped():
            listing = site.manager.execute("nft", "list table ip filter_icmp").stdout
            return int(listing.partition("packets ")[2].split()[0])

        wait_for(lambda: dropped() > 40, "many probes are lost")
        assert {link["State"] for link in site.links().values()} == {"good"}
        assert set(site.ask("w2", "port")) == set(site.names)
