"""What Docker's client reads to follow an update."""

import json

from shoal.client.connection import Client


def test_a_global_service_shows_all_its_nodes_while_the_first_batch_is_monitored(swarm):
    swarm.shoal("service", "create", "--no-resolve-image", "--name", "web", "--mode", "global", "good")
    swarm.shoal("service", "update", "--detach", "--force", "web")
    client, query = Client(f"unix://{swarm.socket}"), {"filters": json.dumps({"_up-to-date": {"true": True}})}
    for seconds, expected in ((1, ["running", "shutdown", "shutdown"]), (20, ["running"] * 3)):
        swarm.pass_seconds(seconds)
        assert sorted(task["DesiredState"] for task in client.get("/tasks", query)) == expected
