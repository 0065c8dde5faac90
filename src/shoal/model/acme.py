"""What the leader and the process that talks to an ACME server say to each other."""

from __future__ import annotations

from shoal.model.base import Struct


class DnsAccount(Struct):
    """A provider of dns-lexicon with its options. `resolver`: the address of one to use instead of the host's."""

    provider: str
    options: dict[str, str]
    resolver: str = ""


class AcmeRequest(Struct):
    """Orders a certificate for `host` or, given a `chain`, asks when that should be renewed.

    `roots`: trusted beside the host's own. `node_addresses`: where the name is expected to point. With `dns`, the
    challenge is DNS-01.
    """

    directory: str
    host: str
    account_key: str
    email: str = ""
    roots: str = ""
    chain: str = ""
    node_addresses: tuple[str, ...] = ()
    dns: DnsAccount | None = None


class AcmeResponse(Struct):
    """A `bundle`, the time to renew at if the server suggests one, or an `error`; and its `Retry-After`."""

    bundle: str = ""
    renew_at_ns: int | None = None
    error: str = ""
    is_rate_limited: bool = False
    retry_after_ns: int | None = None
