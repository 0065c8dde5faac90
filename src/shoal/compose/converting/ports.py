"""Converts `ports` of a Compose service to published ports."""

from __future__ import annotations

from ipaddress import ip_address

from shoal.compose.converting.conversion import Conversion
from shoal.compose.loading.cursor import Cursor
from shoal.compose.places import detail_of
from shoal.language.port_addresses import PORT_ADDRESSES_LABEL, PortKey, port_address_text, port_key
from shoal.language.ports import MAX_EXPANDED_PORTS, MODES, PROTOCOLS, parse_ports
from shoal.lib.addresses import MAX_PORT
from shoal.lib.json_types import Json

_KEYS = frozenset({"target", "published", "protocol", "mode", "host_ip", "name", "app_protocol"})
_EVERY_ADDRESS = ("0.0.0.0", "::")  # noqa: S104


def convert_ports(conversion: Conversion, spec: Json, cursor: Cursor) -> None:
    """Write the published ports into a spec, without duplicates and sorted like Docker's command does.

    Raises:
        InvalidArgument: `ports` is not a list.
    """
    ports: dict[tuple[int, int, str, str], Json] = {}
    addresses: dict[PortKey, set[str]] = {}
    for each in cursor.elements():
        if conversion.port_count > MAX_EXPANDED_PORTS:
            raise each.error(f"the stack publishes more than {MAX_EXPANDED_PORTS} ports; use shorter ranges")
        with conversion.problems.caught():
            address, found = _long(each) if each.is_mapping else _short(each)
            conversion.port_count += len(found)
            for port in found:
                published, target, protocol = port.get("PublishedPort", 0), port["TargetPort"], port["Protocol"]
                ports[published, target, protocol, port["PublishMode"]] = port
                key = port_key(protocol, published, target)
                if address in _EVERY_ADDRESS:
                    conversion.ports_meant_public.add((spec["Name"], key))
                addresses.setdefault(key, set()).add("" if address in _EVERY_ADDRESS else address)
                conversion.places.note(each, spec["Name"], "port", detail_of("port", port))
    if ports:
        spec["EndpointSpec"]["Ports"] = [ports[key] for key in sorted(ports)]
    limits = [
        port_address_text(one, key) for key, some in sorted(addresses.items()) if "" not in some for one in sorted(some)
    ]
    if limits:
        spec["Labels"][PORT_ADDRESSES_LABEL] = ",".join(limits)
        conversion.places.note(cursor, spec["Name"], "label", PORT_ADDRESSES_LABEL)


def _address(cursor: Cursor, text: str) -> str:
    """Return an address in its usual form; empty if there is none."""
    if text in ("", "[]"):
        return ""
    try:
        address = ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        raise cursor.error(f'"{text}" is not an IP address; write [ADDRESS:]PUBLISHED:TARGET') from None
    return str(address)


def _short(cursor: Cursor) -> tuple[str, list[Json]]:
    """Parse `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`; the address may be empty or an IPv6 address."""
    parts = cursor.text().rsplit(":", 2)
    address = _address(cursor, parts.pop(0)) if len(parts) == 3 else ""
    if len(parts) == 2 and parts[0] == "0":
        del parts[0]  # any port, as without a published one
    if not parts[-1].partition("/")[0]:
        raise cursor.error(f'"{cursor.text()}" has no container port; is a variable empty?')
    return address, list(cursor.parsed(lambda _: parse_ports(":".join(parts))))


def _long(cursor: Cursor) -> tuple[str, list[Json]]:
    fields = {key: each for key, each in cursor.fields(_KEYS).items() if each.value not in (None, "")}
    if "target" not in fields:
        raise cursor.error("target is missing; name the port of the container")
    address = _address(fields["host_ip"], fields["host_ip"].text()) if "host_ip" in fields else ""
    port: Json = {"Protocol": "tcp", "PublishMode": "ingress", "TargetPort": _number(fields["target"])}
    for key, field, known in (("protocol", "Protocol", PROTOCOLS), ("mode", "PublishMode", MODES)):
        if key in fields:
            port[field] = fields[key].text().lower()
            if port[field] not in known:
                raise fields[key].error(f"must be one of {', '.join(known)}, not {fields[key].text()}")
    if "published" not in fields:
        return address, [port]
    # all ports of a range lead to the same target
    published = fields["published"]
    first, _, last = published.text().partition("-")
    numbers = [_number(Cursor(each, published.path, published.position)) for each in (first, last or first)]
    if numbers[0] > numbers[1]:
        raise published.error(f"the range {published.text()} ends before it begins")
    return address, [
        port | ({"PublishedPort": number} if number else {}) for number in range(numbers[0], numbers[1] + 1)
    ]


def _number(cursor: Cursor) -> int:
    number = cursor.integer()
    if not 0 <= number <= MAX_PORT:
        raise cursor.error(f"must be a port from 1 to {MAX_PORT}, not {number}")
    return number
