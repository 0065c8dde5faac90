"""What stays outside a pool, which needs no real one."""

import asyncio
from types import SimpleNamespace

import pytest

from shoal.agent.standby import pooling
from shoal.agent.volumes.staging import StagedCopies
from shoal.engine.pool_places import PoolPlaces
from shoal.errors import Conflict
from shoal.model.volumes import pool_calls


def test_a_folder_on_a_file_server_never_enters_the_pool(tmp_path, monkeypatch):
    (folder := tmp_path / "share/uploads").mkdir(parents=True)
    (tmp_path / "data/volumes").mkdir(parents=True)
    monkeypatch.setattr(pooling, "read_mountinfo", lambda: f"9 1 0:9 / {folder.parent} rw - nfs4 server:/ rw\n")
    pool = PoolPlaces(tmp_path / "data")
    engine = SimpleNamespace(volumes=SimpleNamespace(pool=pool, local=tuple), list=tuple)
    staged = StagedCopies(tmp_path / "data/volumes/.copies", pool, None)
    node = pooling.Pooling(engine, None, staged)
    with pytest.raises(Conflict, match="shared storage"):
        asyncio.run(node.move(None, None, pool_calls.MoveWithinNode(stacks={str(folder): "shop"})))
    asyncio.run(node.stage(pool_calls.StageInPool(move_id="restore", stacks={str(folder): "shop"})))
    assert not staged.has_move("restore")
