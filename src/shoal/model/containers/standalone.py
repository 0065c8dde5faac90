"""Standalone containers (`docker run`): the settings that containers of tasks don't have."""

from __future__ import annotations

from enum import StrEnum
from typing import Any

from shoal.model.base import Struct
from shoal.model.netstate import LinkOptions

BRIDGE, HOST, NONE = "bridge", "host", "none"
# what containers of tasks call the network of the routing mesh
INGRESS_NAME = "ingress"
CONTAINER_PREFIX = "container:"
# prefix of the `task_id` of an attachment to a node-local network, for which the swarm has no task
LOCAL_PREFIX = "local-"


class RestartName(StrEnum):
    """When to restart a container that has exited."""

    NO = "no"
    ON_FAILURE = "on-failure"
    ALWAYS = "always"
    UNLESS_STOPPED = "unless-stopped"


class RestartRule(Struct):
    """When to restart a container; `most_retries` (for on-failure) 0 means no limit."""

    name: RestartName = RestartName.NO
    most_retries: int = 0


class PortRequest(Struct):
    """A container port to publish on this node; `published_port` 0 means any free one.

    `last_port`: the end of a range from which to choose. `host_address`: the only address of the node on which to
    publish; empty: all. `host_ip`: the address as the user wrote it. `ip_version`: the only version of IP for which to
    publish; 0: both.
    """

    protocol: str
    target_port: int
    published_port: int = 0
    last_port: int = 0
    host_address: str = ""
    host_ip: str = ""
    ip_version: int = 0


class EndpointRequest(Struct):
    """A network to connect a container to, by name or id; `addresses`: requested ones, without masks.

    `driver_options`: of this attachment, as given by the user; `link`: the parsed form. `priority`: the network with
    the highest one provides the default route. `network_id`, `network_name`: the network that `network` stood for when
    this was last looked up, if known. `links`: other containers (`NAME:ALIAS`) and what this one calls them.
    """

    network: str
    aliases: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    driver_options: dict[str, str] = {}
    link: LinkOptions = LinkOptions()
    priority: int = 0
    network_id: str = ""
    network_name: str = ""
    links: tuple[str, ...] = ()


class SwarmAttachment(Struct):
    """A container's attachment to a network; `task_id` identifies it in the swarm.

    `addresses` are in CIDR form. `internal`: no access to other networks. `driver`: of a network the node itself
    manages.
    """

    task_id: str
    network_id: str
    network_name: str
    addresses: tuple[str, ...] = ()
    aliases: tuple[str, ...] = ()
    internal: bool = False
    driver: str = ""
    link: LinkOptions = LinkOptions()
    priority: int = 0

    @property
    def is_local(self) -> bool:
        """Whether the network exists on this node only."""
        return self.task_id.startswith(LOCAL_PREFIX)


class ContainerLink(Struct):
    """Another container, and what a container calls it. `container_id` is empty until it has been looked up."""

    name: str
    alias: str
    container_id: str = ""


class StandaloneConfig(Struct):
    """The requested settings of a standalone container, and their current effects.

    `network_mode`: bridge, none, host, `container:ID`, or a network of the swarm. `binds`, `volumes_from` and
    `exposed_ports` are as given by the user. `stdin_once`: stdin is closed when the first attached client disconnects.
    `attachments`: its current networks. `stopped_by_hand`: a user stopped it. `bridge`: its endpoint on the predefined
    network of its mode. `on_bridge`: whether it was connected to the predefined bridge later, or disconnected from it
    or from `none`; None: its mode decides. `links`: containers on the predefined bridge that it knows by an alias.
    `host_config`: as the client sent it, for inspect only.
    """

    restart: RestartRule = RestartRule()
    auto_remove: bool = False
    network_mode: str = BRIDGE
    endpoints: tuple[EndpointRequest, ...] = ()
    bridge: EndpointRequest = EndpointRequest(network=BRIDGE)
    ports: tuple[PortRequest, ...] = ()
    publish_all: bool = False
    exposed_ports: tuple[str, ...] = ()
    # empty, `host`, or `container:ID`
    pid_mode: str = ""
    binds: tuple[str, ...] = ()
    volumes_from: tuple[str, ...] = ()
    stdin_once: bool = False
    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    attachments: tuple[SwarmAttachment, ...] = ()
    stopped_by_hand: bool = False
    host_config: dict[str, Any] = {}
    # `container:ID`, or empty for other modes
    ipc_mode: str = ""
    on_bridge: bool | None = None
    links: tuple[ContainerLink, ...] = ()

    @property
    def is_on_bridge(self) -> bool:
        """Whether the container is on the predefined bridge."""
        return self.network_mode == BRIDGE if self.on_bridge is None else self.on_bridge

    @property
    def is_on_none(self) -> bool:
        """Whether the container is to have no network, and hasn't been released from that."""
        return self.network_mode == NONE and self.on_bridge is None
