"""The recipe's short test, with a real PostgreSQL and pgBackRest, and an S3 server that has a private authority."""

from __future__ import annotations

import pytest

from tests.system.backups.storage import RCLONE
from tests.system.postgres.light_image import import_light_image
from tests.system.postgres.site import running_site

pytestmark = [pytest.mark.root, pytest.mark.skipif(not RCLONE, reason="rclone is missing: install micromamba")]


def test_a_lost_segment_is_told_and_mended_and_a_copy_has_its_rows(tmp_path):
    with running_site(tmp_path, 1, is_trusted=False) as site:
        options = {"version": import_light_image(site)}
        site.equip("shop", "copy")
        site.deploy("shop", options)
        site.sql("shop", "create table t as select 1")
        site.lose_segment("shop", "insert into t values (2)")
        site.await_archive("shop")
        assert "the archive lacks the WAL segment" in site.refusal("shoal status")
        said = site.do(site.deployment("copy", options | {"from": "shop_db"}) + " 2>&1")
        assert "copy_db: the data came from the archive of shop_db, up to 20" in said
        assert site.sql("copy", "table t") == "1\n2"
