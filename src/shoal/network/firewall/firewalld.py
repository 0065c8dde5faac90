"""Puts the links to the containers into a firewalld zone of its own, which accepts what they send.

firewalld drops what comes from a link that is in none of its zones, and rewrites its table whenever it reloads, so
adding rules there would not last. The zone `shoal` does what the zone `docker` does for a Docker Engine. It is
permanent, so that reloads keep it, and all daemons of the host share it. As with Docker, a policy leaves it to this
node's own tables to decide what may be forwarded to the zone.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence

import structlog

from shoal.errors import Unavailable
from shoal.network.firewall.accept_rules import Item, is_in_firewalld_zone
from shoal.network.kernel import programs

_log = structlog.get_logger(__name__)

COMMAND = "firewall-cmd"
COMMAND_SECONDS = 120.0
ZONE = "shoal"
POLICY = "shoal-forwarding"


class Firewalld:
    """The zone of a daemon's links. A name that ends with `+` stands for all that begin like it."""

    def __init__(self, links: Sequence[str]) -> None:
        self._links = links

    def _with_state(self, ruleset: Sequence[Item], is_in_zone: bool) -> list[str]:
        """Return the links that are in a zone, or those that aren't; none if firewalld doesn't run."""
        found = [link for link in self._links if is_in_firewalld_zone(ruleset, link.replace("+", "*")) is is_in_zone]
        return found if shutil.which(COMMAND) is not None else []

    def open(self, ruleset: Sequence[Item]) -> bool:
        """Put the links into the zone if firewalld runs and has them in none. False: firewalld refused for now."""
        links = self._with_state(ruleset, is_in_zone=False)
        if not links:
            return True
        zones, policies = _run("--permanent", "--get-zones"), _run("--permanent", "--get-policies")
        if zones is None:
            return False
        if ZONE not in zones.split():
            _run("--permanent", f"--new-zone={ZONE}")
            _run("--permanent", f"--zone={ZONE}", "--set-target=ACCEPT")
        # firewalld has had policies since 0.9
        lacks_policy = policies is not None and POLICY not in policies.split()
        if lacks_policy:
            _run("--permanent", f"--new-policy={POLICY}")
            for setting in ("--add-ingress-zone=ANY", f"--add-egress-zone={ZONE}", "--set-target=ACCEPT"):
                _run("--permanent", f"--policy={POLICY}", setting)
        change = (f"--zone={ZONE}", *(f"--change-interface={link}" for link in links))
        is_permanent = _run("--permanent", *change) is not None
        # the running firewall learns of a new zone or policy by a reload only
        needs_reload = lacks_policy or ZONE not in (_run("--get-zones") or "").split()
        is_active = (_run("--reload") if needs_reload else _run(*change)) is not None
        if is_active:
            _log.info("firewalld accepts the containers' packets", zone=ZONE, links=links)
        return is_permanent and is_active

    def close(self, ruleset: Sequence[Item]) -> bool:
        """Remove the links from the zone. Zone and policy stay, as another daemon may use them."""
        links = self._with_state(ruleset, is_in_zone=True)
        if not links:
            return True
        change = (f"--zone={ZONE}", *(f"--remove-interface={link}" for link in links))
        _run("--permanent", *change)
        return _run(*change) is not None


def _run(*arguments: str) -> str | None:
    """Return what firewall-cmd prints, None if it fails, as it does while firewalld is starting."""
    try:
        return programs.run((COMMAND, *arguments), COMMAND_SECONDS).strip()
    except Unavailable as error:
        _log.warning("firewalld refused a change", reason=error.message)
        return None
