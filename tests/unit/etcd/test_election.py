"""When a manager takes etcd for unusable."""

import asyncio
from pathlib import Path
from unittest import mock

import pytest

from shoal.etcd.client import EtcdUnavailable
from shoal.etcd.election import Election
from shoal.etcd.log import Observation
from shoal.etcd.settings import EtcdSettings


@pytest.mark.parametrize("has_worked", [False, True])
def test_one_slow_answer_is_no_outage(tmp_path: Path, has_worked: bool) -> None:
    async def scenario() -> None:
        settings, log = EtcdSettings(raft_id=1, cluster_id="c", folder=tmp_path), mock.AsyncMock()
        with mock.patch.object(asyncio.get_running_loop(), "time", return_value=0.0) as clock:
            election = Election(settings, mock.AsyncMock(), log)
        if has_worked:
            clock.return_value, log.observe.return_value = 100.0, Observation(head=1)
            await election.beat(is_member=False, is_forced=False)
        log.observe.side_effect = EtcdUnavailable("too slow")
        with pytest.raises(EtcdUnavailable):
            await election.beat(is_member=False, is_forced=False)
        assert not election.trouble
        clock.return_value += settings.lease_seconds
        assert election.trouble == "too slow"

    asyncio.run(scenario())
