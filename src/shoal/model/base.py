"""The base classes of all data types, and the mapping of field names to Docker's JSON names.

All structs are immutable, contain tuples instead of lists, and are exempt from garbage collection: with 100,000 tasks
in memory, that makes the difference between a pause of 1 ms and one as long as an election timeout.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar, Generic, TypeVar, dataclass_transform, get_args

import msgspec

# Words that Docker's JSON doesn't simply capitalize.
_WORDS = {
    "acl": "ACL",
    "ca": "CA",
    "cas": "CAs",
    "cpus": "CPUs",
    "csi": "CSI",
    "dns": "DNS",
    "gid": "GID",
    "id": "ID",
    "ids": "IDs",
    "ip": "IP",
    "ipam": "IPAM",
    "ips": "IPs",
    "ipv4": "IPv4",
    "ipv6": "IPv6",
    "os": "OS",
    "pid": "PID",
    "selinux": "SELinux",
    "tls": "TLS",
    "tty": "TTY",
    "uid": "UID",
    "url": "URL",
}


def docker_name(field: str) -> str:
    """Return the JSON name of a struct field: `nano_cpus` → `NanoCPUs`, `secret_id` → `SecretID`."""
    return "".join(_WORDS.get(word, word.capitalize()) for word in field.split("_"))


if TYPE_CHECKING:
    # msgspec's type stubs don't pass `frozen` and `kw_only` on to subclasses; this tells the type checker.
    @dataclass_transform(frozen_default=True, kw_only_default=True, field_specifiers=(msgspec.field,))
    class Struct:
        """An immutable value: objects, actions and messages."""

        __struct_fields__: ClassVar[tuple[str, ...]]

        def __init_subclass__(cls, *, tag: str | None = None, **keywords: object) -> None: ...

    class Spec(Struct):
        """An immutable value that is encoded in Docker's JSON format."""

else:

    class Struct(msgspec.Struct, frozen=True, kw_only=True, gc=False, omit_defaults=True):
        """An immutable value: objects, actions and messages."""

    class Spec(msgspec.Struct, frozen=True, kw_only=True, gc=False, omit_defaults=True, rename=docker_name):
        """An immutable value that is encoded in Docker's JSON format, as users write and read it."""


T = TypeVar("T", bound=Struct | Spec)


class Call(Generic[T]):
    """Marks a struct as a manager's call to a node, and names the type of the node's response."""

    __slots__ = ()

    @classmethod
    def response_type(cls) -> type[T]:
        declared: type[T] = get_args(vars(cls)["__orig_bases__"][-1])[0]
        return declared


class Done(Struct, tag="done"):
    """The response to a call that has no result, and the end of a series of responses."""

    warning: str = ""


if TYPE_CHECKING:

    def replace(value: T, /, **changes: object) -> T:
        """Return a copy of `value` with some fields changed."""

    def fields_of(value: Struct, /) -> dict[str, Any]:
        """Return the fields of `value` by their names."""

else:
    fields_of = msgspec.structs.asdict
    replace = msgspec.structs.replace
