"""For any sequence of releases, changes and faults: no bad release becomes the target, and every update ends."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Iterable

import pytest

from shoal.core.orchestrate.phase import is_under_way
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.specs import RestartPolicy, UpdateConfig
from shoal.model.states import Availability, NodeState
from tests.doubles.releasing import ReleasingSwarm, container, container_of, forced, labelled, scaled, unchanged
from tests.doubles.swarm import BAD_IMAGE, SECOND, service_spec
from tests.seeds import NEW_SEED

CRASHING = "crashing"
STRATEGIES = [{}, {}, {"shoal.update.canary": "1"}, {"shoal.update.strategy": "blue-green"}]


def act(swarm: ReleasingSwarm, id_: str, chance: random.Random) -> None:
    is_replicated = swarm.service(id_).spec.mode.replicated is not None
    node = chance.choice(["n2", "n3"])
    match chance.randrange(8):
        case 0 | 1 | 2:
            swarm.send(id_, container(image=chance.choice([CRASHING, CRASHING, BAD_IMAGE, "better", "good"])))
        case 3:
            swarm.send(id_, chance.choice([unchanged, forced, labelled(turn=str(chance.random()))]))
        case 4 if is_replicated:
            swarm.send(id_, scaled(chance.randint(1, 4)))
        case 5:
            with contextlib.suppress(InvalidArgument):
                swarm.go_back(id_)
        case 6:
            swarm.set_state(node, chance.choice([NodeState.DOWN, NodeState.READY]))
        case _:
            swarm.set_availability(node, chance.choice(list(Availability)))


# these have found faults
SHORT = (69, 317, 355, 588, 709, 1124, 2316, 732588448)
FURTHER = pytest.param(
    range(NEW_SEED, NEW_SEED + 100) if NEW_SEED else range(500), marks=(pytest.mark.search, pytest.mark.seeded)
)


@pytest.mark.parametrize("histories", [SHORT, FURTHER], ids=["short", "further"])
def test_what_never_ran_is_never_the_target_and_updates_end(histories: Iterable[int]) -> None:
    for history in histories:
        chance = random.Random(history)
        config = UpdateConfig(
            parallelism=chance.randint(0, 2),
            order=chance.choice(["stop-first", "start-first"]),
            failure_action=chance.choice(["pause", "rollback", "continue"]),
        )
        labels = {"shoal.update.progress-deadline": "10s", **chance.choice(STRATEGIES)}
        spec = service_spec("web", chance.choice([1, 3, None]), "good", restart_policy=RestartPolicy(delay=SECOND))
        swarm = ReleasingSwarm(3)
        id_ = swarm.launch(replace(spec, update_config=config, labels=labels))
        for _ in range(12):
            act(swarm, id_, chance)
            if chance.random() < 0.8:
                swarm.live(id_, chance.choice([0, 1, 3, 12]), CRASHING, 2)
            target = swarm.target(id_)
            assert target is None or container_of(target).image not in (CRASHING, BAD_IMAGE), history
        for _ in range(20):
            swarm.live(id_, 6, CRASHING, 2)
            if not is_under_way(swarm.service(id_)):
                break
        assert not is_under_way(swarm.service(id_)), history
