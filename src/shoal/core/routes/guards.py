"""Finds the logins and allow lists that a change takes from routes that stay reachable."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.core.routes.labels import routing_of
from shoal.core.settings.service import HTTPS_ALLOW, HTTPS_AUTH


def ended_guards(service_name: str, before: Mapping[str, str], after: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each guard that the labels `before` have, and those `after` lack."""
    old, new = routing_of(before), routing_of(after)
    if old is None or new is None:
        return
    subject = f"service {service_name}: the route {next(iter(new.ports))}"
    remedy = "to keep it, set the label {} again (for a stack, in its file)"
    if old.login_secret and not new.login_secret:
        yield f"{subject} no longer asks for a password, since its login is removed; {remedy.format(HTTPS_AUTH)}"
    if old.allowed is not None and new.allowed is None:
        yield f"{subject} is open to all addresses, since its allow list is removed; {remedy.format(HTTPS_ALLOW)}"


def guards_left_behind(
    before: Mapping[str, Mapping[str, str]], after: Mapping[str, Mapping[str, str]]
) -> Iterator[str]:
    """Yield the warnings for routes that go to another service, as in a renaming. Both have labels by service."""
    owners = {address: name for name, labels in before.items() if (old := routing_of(labels)) for address in old.ports}
    for name, labels in after.items():
        new = routing_of(labels)
        for owner in sorted({owners.get(address, name) for address in (new.ports if new else ())} - {name}):
            yield from ended_guards(name, before[owner], labels)
