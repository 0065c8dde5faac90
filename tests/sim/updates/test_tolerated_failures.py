"""A failure that `max_failure_ratio` allows holds up no other slot."""

from tests.sim.decisions.project import releases_of


def test_a_slot_whose_tasks_exit_before_they_listen_lets_the_update_go_on(swarm):
    flags = "--mode global -p 8080:80 --env PORT=80 --env LISTENS_IN=1 --env RELEASE=1 --update-max-failure-ratio 0.3"
    swarm.create("shop_web", f"{flags} --update-failure-action pause")
    swarm.until(lambda: releases_of(swarm, "web") == [1] * 4)
    swarm.pass_seconds(10)
    swarm.shoal("service update --detach --env-add RELEASE=2 --env-add FLAW=node:h2 shop_web")
    swarm.until(lambda: 1 not in releases_of(swarm, "web"), 200)
