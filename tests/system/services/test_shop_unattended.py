"""The example shop with an application that scales by load, and a webhook that hears of trouble."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.debian_images import import_stand_in
from tests.system.lab import running_lab
from tests.system.services.shop_witnesses import Witnesses
from tests.system.services.test_shop import Shop
from tests.system.status.webhook_receiver import URL, Received
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root

# so low that the witnesses' orders exceed it
SCALES = '      labels:\n        shoal.autoscale: 2-4\n        shoal.autoscale.cpu: "0.001"\n'


def test_deployments_keep_the_replicas_and_only_the_failed_one_is_told(tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    received = Received(tmp_path)
    with running_lab(2, 0, flags=["--image-gc-high=99"]) as lab, received.receiver(lab.node("m1").command_line()):
        manager = lab.node("m1")
        for image in ("nginx:1.28", "python:3.13", "postgres:17"):
            import_stand_in(manager, image)
        shop = Shop(lab, tmp_path / "shop")
        shop.edit("compose.yaml", "      replicas: 3\n      labels:\n", SCALES)
        shop.deploy()
        manager.docker("secret", "create", "hook", "-", input=URL)
        manager.shoal("swarm", "update", "--notify=json:hook", "--notify-after=10s")
        manager.shoal("status")
        witnesses = Witnesses(lab)
        with witnesses.watching():
            wait_for(lambda: len(shop.tasks("app")) == 4, "it grows", 90)
            revisions = len(get(manager, "/shoal/services/shop_app/history"))
            assert shop.deploy().stderr == "", "no warning, no alert, and no risk that was told before"
            assert len(get(manager, "/shoal/services/shop_app/history")) == revisions
            for release in (shop.release_crash, shop.release_code):
                release()
                assert len(shop.tasks("app")) == 4
        wait_for(lambda: len(received.told()) >= 2, "it is over", 60)
        assert received.told() == ["release shop_app raised", "release shop_app resolved"]
        assert witnesses.acknowledged
        assert not witnesses.failed
        manager.shoal("status")
