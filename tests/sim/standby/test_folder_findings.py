"""`shoal status` names the folders of a host that are in its pool."""

from tests.sim.standby.test_failovers import create_writer


def named_folders(swarm):
    return [each.text.rpartition(": ")[2] for each in swarm.findings() if each.cause == "pooled-folders"]


def test_status_names_each_further_folder_that_enters_a_pool(swarm):
    swarm.shoal("swarm update --standby")
    home = create_writer(swarm)
    assert named_folders(swarm) == ["/srv/apps/wiki"]
    swarm.shoal("finding accept standby pooled-folders")
    assert not named_folders(swarm)
    swarm.start(
        "blog", f"--label shoal.own-folders=all --label shoal.home={home.name} --mount type=bind,src=/srv/blog,dst=/b"
    )
    swarm.until(lambda: named_folders(swarm) == ["/srv/apps/wiki, /srv/blog"])
