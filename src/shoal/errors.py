"""The exceptions of Shoal, each with the HTTP status code that Docker answers in this case.

    ShoalError             500
    ├── InvalidArgument    400   bad input: names the field and the remedy
    │   ├── InvalidLabel   400
    │   └── NoBindSource   400
    ├── Unauthenticated    401
    │   └── WrongUnlockKey 401
    ├── Forbidden          403
    ├── NotFound           404
    ├── Conflict           409   the state of the object does not allow the request
    │   └── NameConflict   409
    ├── OutOfSequence      500   a stale version; Docker answers this with 500, not 409
    ├── Unimplemented      501   outside the scope of Shoal, or not implemented yet: says which
    └── Unavailable        503   no manager, leader or quorum
        ├── NotLeader      503
        └── Locked         503   the manager's keys are wrapped by an unlock key

Docker puts a gRPC prefix (`rpc error: code = X desc = `) before some messages. Clients match only the rest, so Shoal
omits it.
"""

from __future__ import annotations

from typing import ClassVar, Self


class ShoalError(Exception):
    """Base class of all errors that Shoal raises on purpose. `status` is the HTTP status code of the response."""

    status: ClassVar[int] = 500

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


class InvalidArgument(ShoalError):
    """Bad input."""

    status = 400


class InvalidLabel(InvalidArgument):
    """A label is refused. `brief` is for tables: the message without "service label" and without general advice."""

    def __init__(self, message: str, label: str = "", brief: str = "") -> None:
        super().__init__(message)
        self.label = label
        self.brief = brief or message

    @classmethod
    def of_service(cls, label: str, text: str) -> Self:
        return cls(f"service label {label}: {text}", label, f"{label}: {text}")


class NoBindSource(InvalidArgument):
    """The source of a bind mount doesn't exist."""


class Unauthenticated(ShoalError):
    """Missing or wrong credentials."""

    status = 401


class Forbidden(ShoalError):
    """The caller is known, but not allowed to do this."""

    status = 403


class NotFound(ShoalError):
    """No such object."""

    status = 404


class Conflict(ShoalError):
    """The state of the object does not allow the request."""

    status = 409


class NameConflict(Conflict):
    """Another object has this name."""


class OutOfSequence(ShoalError):
    """The object has changed since the version that the client sent."""

    status = 500

    def __init__(self, message: str = "update out of sequence") -> None:
        super().__init__(message)


class Unimplemented(ShoalError):
    """Outside the scope of Shoal, or not implemented yet."""

    status = 501


class Unavailable(ShoalError):
    """No manager, leader or quorum."""

    status = 503


class NotLeader(Unavailable):
    """This member does not lead, or lost leadership while the proposal was pending.

    `leader_address` is the leader's node port, empty if unknown.
    """

    def __init__(self, message: str, leader_address: str = "") -> None:
        super().__init__(message)
        self.leader_address = leader_address


class Locked(Unavailable):
    """The manager's data on disk is encrypted, and the unlock key is missing."""

    def __init__(
        self,
        message: str = "Swarm is encrypted and needs to be unlocked before it can be used. "
        'Please use "docker swarm unlock" to unlock it.',
    ) -> None:
        super().__init__(message)


class WrongUnlockKey(Unauthenticated):
    """The unlock key does not fit."""

    def __init__(
        self,
        message: str = "swarm could not be unlocked: invalid key provided. "
        "If the key was rotated while this manager was down, unlock it with the key from before. "
        'If that is lost, remove the node from the swarm, run "docker swarm leave --force" here and join again.',
    ) -> None:
        super().__init__(message)


def make_error(status: int, message: str) -> ShoalError:
    """Recreate an error that another node sent as a status code and a message."""
    kinds = (InvalidArgument, Unauthenticated, Forbidden, NotFound, Conflict, Unimplemented, Unavailable)
    return next((kind(message) for kind in kinds if kind.status == status), ShoalError(message))
