"""Traefik finds the port of a task's container in what inspect shows."""

from shoal.api.views.host_config import port_bindings
from shoal.core.containers.image_defaults import with_image_settings
from shoal.model.containers.container import ContainerConfig, ImageRecord


def test_a_task_exposes_the_ports_of_its_file_and_of_its_image():
    config = ContainerConfig(name="web", image="web", labels={"shoal.expose": "8000,53/udp,90-99,80,junk"})
    completed = with_image_settings(config, ImageRecord(id="web", exposed_ports=("80/tcp", "443")))
    assert port_bindings(completed, "0.0.0.0") == dict.fromkeys(["8000/tcp", "53/udp", "90/tcp", "80/tcp", "443/tcp"])
    assert not port_bindings(completed, "")
