"""What the check before a deployment finds, and the history of a stack."""

from __future__ import annotations

from shoal.model.base import Spec, Struct
from shoal.model.records import RecordKind
from shoal.model.specs import ServiceSpec


class ServiceChange(Struct):
    """A service before and after a deployment; None if it didn't exist. Whole specs, since revisions are dropped."""

    before: ServiceSpec | None
    after: ServiceSpec | None = None


class StackDeployment(Struct):
    """A deployment or a rollback. It is stored before its first write, so an interrupted one can be undone too."""

    stack: str
    number: int
    at_ns: int
    author: str
    changes: dict[str, ServiceChange]
    is_finished: bool = False
    note: str = ""

    @property
    def key(self) -> str:
        return f"{self.stack}/{self.number}"


class DeploymentStart(Spec):
    """Body of `POST /shoal/stacks/{name}/deployments`: who deploys, and the services that will be written."""

    author: str = ""
    services: tuple[str, ...] = ()


DEPLOYMENTS = RecordKind("stack-deployments", StackDeployment)


class Remark(Spec):
    """An obstacle or a warning about an object of a stack.

    `topic` and `detail` say which setting it is about, so that a client can name its line: `mount` with a source or a
    volume, `port` with `NUMBER/PROTOCOL`, `label` with its key, `logging`, `mode`, or nothing for the whole object.
    """

    name: str
    text: str
    kind: str = "service"
    topic: str = ""
    detail: str = ""
