"""Decides how requests to one host are authorized, from its challenges and the tokens obtained so far. Pure."""

from __future__ import annotations

from shoal.engine.images.registry.challenges import BASIC, BEARER, Challenge, challenge_of
from shoal.engine.images.registry.tokens import Token, basic_authorization, is_token, merge_scopes
from shoal.engine.protocol import RegistryCredentials
from shoal.model.base import Struct, replace

Scopes = tuple[str, ...]


class TokenNeeded(Struct):
    """A token to obtain before a request is sent."""

    challenge: Challenge
    scopes: Scopes


class HostAuthorization:
    """What one host demands. Tokens are kept by the scopes that requests name, so that one never displaces another.

    Args:
        credentials: None unless the host is the registry that they are for.
    """

    def __init__(self, credentials: RegistryCredentials | None) -> None:
        self.credentials = credentials
        self._challenge: Challenge | None = None
        self._tokens: dict[Scopes, Token] = {}
        # what the host has demanded for requests, beyond the scopes that they name
        self._demanded: dict[Scopes, Scopes] = {}

    def header_for(self, scopes: Scopes, now_seconds: float) -> str | TokenNeeded:
        """Return the Authorization header for a request, which is empty until the host has asked for one."""
        challenge, credentials = self._challenge, self.credentials or RegistryCredentials()
        if challenge is None:
            return ""
        if challenge.scheme == BASIC:
            return basic_authorization(credentials.username, credentials.password)
        if is_token(credentials.registry_token):
            return f"Bearer {credentials.registry_token}"
        token = self._tokens.get(scopes)
        if token is not None and now_seconds < token.renew_at_seconds:
            return f"Bearer {token.text}"
        return TokenNeeded(challenge=challenge, scopes=self._all_scopes(scopes))

    def _all_scopes(self, scopes: Scopes) -> Scopes:
        first = self._challenge.scopes if self._challenge is not None else ()
        return merge_scopes((*first, *scopes, *self._demanded.get(scopes, ())))

    def keep(self, scopes: Scopes, token: Token) -> str:
        """Keep a new token for requests that name these scopes; return its header."""
        self._tokens[scopes] = token
        return f"Bearer {token.text}"

    def note_refusal(self, scopes: Scopes, sent: str, is_new: bool, challenges: tuple[Challenge, ...]) -> bool:
        """Learn from a 401 response; return whether the request may succeed if it is sent again.

        Args:
            scopes: those that the request names.
            sent: its Authorization header.
            is_new: whether its token was obtained for this very request.
            challenges: those of the response.
        """
        known, bearer = self._challenge, challenge_of(BEARER, challenges)
        token = self._tokens.get(scopes)
        if token is not None and sent == f"Bearer {token.text}":
            del self._tokens[scopes]
        has_given_token = self.credentials is not None and sent == f"Bearer {self.credentials.registry_token}"
        # it may have expired early, and Harbor then offers nothing but Basic
        may_be_stale = sent.startswith("Bearer ") and not is_new and not has_given_token
        if bearer is not None:
            requested = self._all_scopes(scopes)
            is_known = known is not None and known.scheme == BEARER
            self._challenge = replace(bearer, scopes=known.scopes) if known is not None and is_known else bearer
            self._demanded[scopes] = merge_scopes((*self._demanded.get(scopes, ()), *bearer.scopes))
            wants_more = self._all_scopes(scopes) != requested and not has_given_token
            return not sent.startswith("Bearer ") or may_be_stale or wants_more
        if may_be_stale:
            return True
        basic = challenge_of(BASIC, challenges)
        if basic is None or self.credentials is None or not self.credentials.username or sent.startswith("Basic "):
            return False
        self._challenge = basic
        return True
