"""Request bodies other than specs."""

from __future__ import annotations

from shoal.model.base import Spec
from shoal.model.specs import NetworkSpec, ServiceSpec


class JoinRequest(Spec):
    """Body of `POST /swarm/join`; `remote_addrs` are managers, tried in order."""

    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    remote_addrs: tuple[str, ...] = ()
    join_token: str = ""
    availability: str = ""
    # not in Docker's API: see core/cluster/given_ids.py
    node_id: str = ""


class BackupRequest(Spec):
    """Body of `POST /shoal/swarm/backup`; without a passphrase, the unlock key encrypts the file."""

    passphrase: str = ""


class RestoreRequest(Spec):
    """Parameters of `POST /shoal/swarm/restore`, sent in the header X-Shoal-Restore (base64 of JSON).

    `repository_bytes`: the length of a file before the backup in the body, which describes the repository that it
    came from. With a key for SSH, that file is too long for a header.
    """

    passphrase: str = ""
    listen_addr: str = ""
    advertise_addr: str = ""
    repository_bytes: int = 0
    rehearsal: bool = False


class AddressesRequest(Spec):
    """Body of `POST /shoal/swarm/addresses`: the addresses of nodes by their ids, without ports."""

    addresses: dict[str, str] = {}


class ListenRequest(Spec):
    """Body of `POST /shoal/swarm/listen`."""

    port: int = 0


class UnlockRequest(Spec):
    """Body of `POST /swarm/unlock`."""

    unlock_key: str = ""


class FitRequest(Spec):
    """Body of `POST /shoal/services/fit`: the planned services, and the names of those to be removed first."""

    services: tuple[ServiceSpec, ...] = ()
    removed: tuple[str, ...] = ()


class PreviewRequest(Spec):
    """Body of `POST /shoal/stacks/plan`: services that a client may write."""

    services: tuple[ServiceSpec, ...] = ()


class RemovalRequest(Spec):
    """Body of `POST /shoal/removals/plan`: the ids of what a command would remove."""

    services: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    configs: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()


class StackCheckRequest(Spec):
    """Body of `POST /shoal/stacks/check`: the services and networks of a stack.

    `folders`: the sources of bind mounts that may be created. `removed`: the names of services to be removed first.
    """

    services: tuple[ServiceSpec, ...] = ()
    networks: tuple[NetworkSpec, ...] = ()
    folders: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()


class RunRequest(Spec):
    """Body of `POST /shoal/services/{id}/run`: how a one-off task differs from the tasks of its service."""

    args: tuple[str, ...] = ()
    entrypoint: str | None = None
    env: tuple[str, ...] = ()
    user: str = ""
    dir: str = ""
    tty: bool = False
    open_stdin: bool = False
    with_volumes: bool = False
    detach: bool = False


class StackRunRequest(RunRequest):
    """Body of `POST /shoal/stacks/{name}/run`. `spec`: a service of the stack, as its next deployment would have it.

    `folders` and `filled`: as at the end of a deployment.
    """

    spec: ServiceSpec = ServiceSpec()
    folders: dict[str, str] = {}
    filled: tuple[str, ...] = ()


class ExecRequest(Spec):
    """Request body for creating an exec."""

    cmd: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    user: str = ""
    working_dir: str = ""
    privileged: bool = False
    tty: bool = False
    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    detach_keys: str = ""
    console_size: tuple[int, ...] = ()
