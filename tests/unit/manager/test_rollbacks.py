"""A rollback brings back what last worked, and costs no more than the update did."""

from __future__ import annotations

import pytest

from shoal.core.services.insert_defaults import insert_defaults
from shoal.errors import InvalidArgument
from shoal.manager.control.rollback_target import check_no_update_needs
from shoal.manager.control.service_plans import warnings_of_rollback
from shoal.model.base import replace
from shoal.model.specs import UpdateConfig
from tests.doubles.releasing import container, container_of, scaled, unchanged
from tests.unit.core.orchestrate.test_awaited_ports import release, site
from tests.unit.core.orchestrate.test_evacuation import fewest_running
from tests.unit.core.orchestrate.test_update_rules import MAX_MEMORY_SHARE_OF_NODE


@pytest.mark.parametrize(
    ("config", "order"),
    [
        (None, "start-first"),
        (UpdateConfig(parallelism=2), "start-first"),
        (UpdateConfig(order="stop-first"), "stop-first"),
    ],
)
def test_a_rollback_has_the_order_of_updates_unless_it_has_its_own(config, order):
    swarm, id_ = site(1)
    swarm.send(id_, lambda spec: replace(spec, rollback_config=config))
    release(swarm, id_, "new")
    swarm.go_back(id_)
    assert fewest_running(swarm, id_) == (order == "start-first")
    assert swarm.images(id_) == ["old"]
    assert insert_defaults(swarm.service(id_).spec).rollback_config.order == order


def test_a_rollback_ends_even_without_room_for_both_tasks():
    swarm, id_ = site(1, template={"resources": MAX_MEMORY_SHARE_OF_NODE})
    release(swarm, id_, "new")
    swarm.remove_node("n1")
    swarm.go_back(id_)
    swarm.pass_seconds(60)
    assert (swarm.update_state(id_), swarm.images(id_)) == ("rollback_completed", ["old"])


@pytest.mark.parametrize("tokens", [[""], ["new"], list("abcdefghijklmno")])
def test_deploying_the_same_again_keeps_the_target(tokens):
    swarm, id_ = site(1)
    release(swarm, id_, "new")
    for _ in range(6):
        # no task of the earlier release keeps its revision
        swarm.finish(swarm.running(id_)[0])
        swarm.pass_seconds(20)
    for token in tokens:
        swarm.send(id_, unchanged, token=token)
        swarm.pass_seconds(10)
    swarm.go_back(id_)
    swarm.pass_seconds(60)
    assert swarm.images(id_) == ["old"]


def test_a_rollback_says_if_it_undoes_only_scaling():
    swarm, id_ = site(1)
    first = swarm.service(id_)
    release(swarm, id_, "new")
    swarm.send(id_, scaled(2))
    before = swarm.service(id_)
    swarm.go_back(id_)
    assert "keeps its release" in warnings_of_rollback(before, swarm.service(id_))[0]
    assert not warnings_of_rollback(before, first)


@pytest.mark.parametrize("replicas", [1, None])
def test_what_an_update_may_return_to_is_kept_until_it_completes(replicas):
    def remove():
        check_no_update_needs(swarm.view, "secret 'a'", lambda spec: container_of(spec).image == "old")

    swarm, id_ = site(replicas, nodes=1, order="stop-first")
    swarm.send(id_, container(image="deaf"))
    for state, seconds in [("", 10), ("updating", 700), ("paused", 0)]:
        assert swarm.update_state(id_) == state
        with pytest.raises(InvalidArgument, match="secret 'a' is in use by service web"):
            remove()
        swarm.pass_seconds(seconds)
    release(swarm, id_, "new")
    remove()
    swarm.send(id_, unchanged)
    remove()
