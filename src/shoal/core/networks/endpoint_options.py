"""Driver options of an endpoint (`--network name=N,driver-opt=K=V`): settings of its interface. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from shoal.errors import InvalidArgument
from shoal.model.netstate import LinkOptions

INTERFACE_OPTION = "com.docker.network.endpoint.ifname"
SYSCTLS_OPTION = "com.docker.network.endpoint.sysctls"
# placeholder for the interface's name, the fourth component of a sysctl
INTERFACE_WORD = "IFNAME"
SETTING_WORDS = 5
_INTERFACE = re.compile(r"(?!\.{1,2}$)[^\s/:%]{1,15}")


def parse_link_options(options: Mapping[str, str], field: str) -> LinkOptions:
    """Parse driver options into interface settings, ignoring those of other drivers like Docker.

    Raises:
        InvalidArgument: an invalid value.
    """
    interface, sysctls = "", []
    for name, value in options.items():
        if name == INTERFACE_OPTION:
            interface = value
        elif name == SYSCTLS_OPTION:
            sysctls = [_sysctl(part, field) for part in value.split(",")]
    if interface == "lo" or (INTERFACE_OPTION in options and not _INTERFACE.fullmatch(interface)):
        raise InvalidArgument(
            f'{field}: {INTERFACE_OPTION}: "{interface}" is no interface name: use 1 to 15 characters without spaces, '
            "slashes, colons and %"
        )
    return LinkOptions(interface=interface, sysctls=tuple(sysctls))


def ignored_options(options: Mapping[str, str], field: str) -> Iterator[str]:
    """Yield a warning for each option that has no effect here."""
    for name in options:
        if name not in (INTERFACE_OPTION, SYSCTLS_OPTION):
            yield (
                f"{field}: driver option {name} has no effect without a plugin; "
                f"supported are {INTERFACE_OPTION} and {SYSCTLS_OPTION}"
            )


def _sysctl(text: str, field: str) -> tuple[str, str]:
    """Parse `net.ipv4.conf.IFNAME.log_martians=1` into the path below /proc/sys and the value."""
    name, equals, value = text.strip().partition("=")
    words = name.split(".")
    is_setting = len(words) == SETTING_WORDS and words[0] == "net" and words[3].upper() == INTERFACE_WORD
    if not is_setting or not equals or not all(re.fullmatch(r"\w+", word, re.ASCII) for word in words):
        raise InvalidArgument(
            f'{field}: {SYSCTLS_OPTION}: "{text}" is not a setting of an interface: use '
            f"net.ipv4.conf.{INTERFACE_WORD}.NAME=VALUE"
        )
    # the docker command converts everything to lower case
    return "/".join((*words[:3], INTERFACE_WORD, words[4])), value


def refuse_same_interfaces(links: Iterable[LinkOptions]) -> None:
    """Reject duplicate interface names in a container. Raises InvalidArgument."""
    seen = set()
    for link in links:
        if link.interface and link.interface in seen:
            raise InvalidArgument(f"{INTERFACE_OPTION}: a container can't have two interfaces named {link.interface}")
        seen.add(link.interface)


def turns_ipv6_off(sysctls: Mapping[str, str], link: LinkOptions | None = None) -> bool:
    """Whether a container's settings, or those of an interface, turn IPv6 off there."""
    settings = link.sysctls if link is not None else ()
    own = (path.rpartition("/")[2] == "disable_ipv6" and value not in ("", "0") for path, value in settings)
    return any(own) or sysctls.get("net.ipv6.conf.all.disable_ipv6", "0") not in ("", "0")
