"""Decides which endpoint of a registry is asked next during one pull, push or query. Pure."""

from __future__ import annotations

from shoal.engine.images.registry.hosts import RegistryEndpoint
from shoal.errors import ShoalError, Unavailable


class EndpointOrder:
    """Mirrors come first, and are on trial until they have delivered something: they get one short attempt.

    One that had a temporary failure on trial gets a full turn at the end, if the registry turns out to be unavailable.
    """

    def __init__(self, endpoints: tuple[RegistryEndpoint, ...]) -> None:
        self._left = list(endpoints)
        self._on_trial = {endpoint for endpoint in endpoints if endpoint.is_mirror}
        self._mirror_errors: dict[str, ShoalError] = {}
        self._registry_error: ShoalError | None = None

    def current(self) -> RegistryEndpoint:
        """Return the endpoint to ask. If none is left, raises the registry's error with those of its mirrors."""
        if self._left:
            return self._left[0]
        error = self._registry_error
        assert error is not None, "the registry itself is among the endpoints"
        mirrors = (f"mirror {url} failed: {each.message}" for url, each in self._mirror_errors.items())
        raise type(error)("; ".join((error.message, *mirrors)))

    def is_on_trial(self, endpoint: RegistryEndpoint) -> bool:
        """Whether an endpoint is a mirror that is skipped at its first failure."""
        return endpoint in self._on_trial

    def has_other_scheme(self, endpoint: RegistryEndpoint) -> bool:
        """Whether plain HTTP is still to be tried after this endpoint of an insecure registry."""
        return not endpoint.is_mirror and any(not each.is_mirror and each != endpoint for each in self._left)

    def note_success(self, endpoint: RegistryEndpoint) -> None:
        """Note that an endpoint has delivered."""
        self._on_trial.discard(endpoint)

    def note_response(self, endpoint: RegistryEndpoint) -> None:
        """Note that the registry speaks this endpoint's scheme, so that a later failure doesn't lead to plain HTTP."""
        if not endpoint.is_mirror:
            self._left = [each for each in self._left if each.is_mirror or each == endpoint]

    def note_failure(self, endpoint: RegistryEndpoint, error: ShoalError, is_passing: bool = False) -> bool:
        """Note that a request has failed for good at an endpoint; return whether to ask `current` again.

        The registry itself is kept if nothing can take its place: the caller may try something else there.
        """
        if self._left[:1] != [endpoint]:
            return True  # a concurrent request has moved on already
        if endpoint.is_mirror:
            self._mirror_errors[endpoint.url] = error
            if is_passing and endpoint in self._on_trial:
                self._on_trial.remove(endpoint)
                self._left.append(endpoint)
        elif isinstance(error, Unavailable) and (len(self._left) > 1 or self._mirror_errors):
            self._registry_error = error
        else:
            return False
        del self._left[0]
        return True
