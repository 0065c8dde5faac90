"""What the leader and the process that talks to an ACME server say to each other."""

from __future__ import annotations

from shoal.model.base import Struct


class AcmeRequest(Struct):
    """Orders a certificate for `host` or, given a `chain`, asks when that should be renewed.

    `roots`: trusted beside the host's own. `node_addresses`: where the name is expected to point.
    """

    directory: str
    host: str
    account_key: str
    email: str = ""
    roots: str = ""
    chain: str = ""
    node_addresses: tuple[str, ...] = ()


class AcmeResponse(Struct):
    """A `bundle`, the time to renew at if the server suggests one, or an `error`."""

    bundle: str = ""
    renew_at_ns: int | None = None
    error: str = ""
    is_rate_limited: bool = False
