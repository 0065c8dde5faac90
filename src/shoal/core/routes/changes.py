"""What a node is sent about routes: the difference between two states."""

from __future__ import annotations

from shoal.model.routes import GatewayChange, GatewayState


def gateway_change(before: GatewayState | None, after: GatewayState) -> GatewayChange:
    """Return what leads from one state to the other. `before` None: the node's state is unknown."""
    if before is None:
        return GatewayChange(changed=after, complete=True)
    changed = GatewayState(
        routes={key: each for key, each in after.routes.items() if before.routes.get(key) != each},
        identities={key: each for key, each in after.identities.items() if before.identities.get(key) != each},
        trusted_proxies=after.trusted_proxies,
    )
    return GatewayChange(
        changed=changed,
        removed_addresses=tuple(key for key in before.routes if key not in after.routes),
        removed_hosts=tuple(key for key in before.identities if key not in after.identities),
    )


def changed_gateway(before: GatewayState, change: GatewayChange) -> GatewayState:
    if change.complete:
        return change.changed
    routes, identities = before.routes | change.changed.routes, before.identities | change.changed.identities
    for address in change.removed_addresses:
        routes.pop(address, None)
    for host in change.removed_hosts:
        identities.pop(host, None)
    return GatewayState(routes=routes, identities=identities, trusted_proxies=change.changed.trusted_proxies)
