"""The keys of a lab's swarm: changed through any manager, remembered, and used to unlock managers."""

from __future__ import annotations

import contextlib
from collections import Counter
from typing import Any

from shoal.errors import ShoalError
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.daemon import wait_for

READ_SECONDS = 10.0
WRITE_SECONDS = 30.0
QUERIES = {
    "worker token": "&rotateWorkerToken=true",
    "manager token": "&rotateManagerToken=true",
    "unlock key": "&rotateManagerUnlockKey=true",
    "network keys": "&rotateNetworkKeys=true",
}


def ask(node: LabNode, path: str) -> Any:
    """Return what a manager answers, if it speaks for the swarm.

    Raises:
        ShoalError: it refuses, does not answer, or knows only what was.
    """
    answer = node.ask("GET", path, None, READ_SECONDS)
    if answer.status != 200 or any(name.lower() == "x-shoal-stale" for name in answer.headers):
        raise ShoalError(f"GET {path} of {node.name}: {answer.status} {answer.body}")
    return answer.body


class Keys:
    """Every unlock key that was ever told, and the join tokens that must not come back."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._unlock_keys: list[str] = []
        self._old_tokens: set[str] = set()
        self.changes: Counter[str] = Counter()

    def _managers(self) -> list[LabNode]:
        return [node for node in self._lab.nodes if node.role == "manager"]

    def turn_autolock(self, on: bool) -> None:
        """Turn autolock on or off through the first manager that does it."""

        def is_done() -> bool:
            return any(self._update(manager, "", on) for manager in self._managers())

        wait_for(is_done, "autolock is changed", WRITE_SECONDS)
        self._learn()

    def _update(self, manager: LabNode, query: str, autolock: bool | None = None, new_root: bool = False) -> bool:
        """Change the swarm, and return whether that was acknowledged."""
        try:
            swarm = ask(manager, "/swarm")
            spec = swarm["Spec"]
            if autolock is not None:
                spec["EncryptionConfig"] = {"AutoLockManagers": autolock}
            if new_root:
                spec["CAConfig"]["ForceRotate"] = spec["CAConfig"].get("ForceRotate", 0) + 1
            target = f"/swarm/update?version={swarm['Version']['Index']}{query}"
            is_done = manager.ask("POST", target, spec, WRITE_SECONDS).status == 200
        except (ShoalError, OSError):
            return False
        if is_done:
            for role, part in (("Worker", "rotateWorkerToken"), ("Manager", "rotateManagerToken")):
                if part in query:
                    self._old_tokens.add(swarm["JoinTokens"][role])
        return is_done

    def rotate(self, what: str, manager: LabNode) -> None:
        """Have a manager change a key; it may be killed meanwhile."""
        if what == "autolock":
            is_done = self._update(manager, "", False) and self._update(manager, "", True)
        elif what == "root":
            is_done = self._update(manager, "", new_root=True)
        else:
            is_done = self._update(manager, QUERIES[what])
        self.changes[what] += is_done
        self._learn()

    def _learn(self) -> None:
        """Ask every manager for the unlock key: after a change without an answer nobody else could tell it."""
        for manager in self._managers():
            with contextlib.suppress(ShoalError, OSError):
                key = ask(manager, "/swarm/unlockkey")["UnlockKey"]
                if key and key not in self._unlock_keys:
                    self._unlock_keys.append(key)

    def unlock(self, node: LabNode) -> bool:
        """Unlock a manager if it is locked, by the present key or one from before it went down.

        Returns:
            Whether it is not locked now.

        Raises:
            AssertionError: no key that there ever was opens it.
        """
        if node.role != "manager" or not self._is_locked(node):
            return True
        self._learn()
        refusals = []
        for key in reversed(self._unlock_keys):
            answer = node.ask("POST", "/swarm/unlock", {"UnlockKey": key}, WRITE_SECONDS)
            if answer.status == 200 or not self._is_locked(node):
                return True
            refusals.append(answer.status)
        # anything else than a wrong key may pass
        assert set(refusals) != {401}, f"{node.name} cannot be unlocked by any of {len(refusals)} keys"
        return False

    def _is_locked(self, node: LabNode) -> bool:
        answer = node.ask("GET", "/info", None, READ_SECONDS)
        return answer.status == 200 and bool(answer.body["Swarm"]["LocalNodeState"] == "locked")

    def wrong(self) -> list[str]:
        """Say what is not as it should be once all faults are over."""
        locked = [node.name for node in self._managers() if not self.unlock(node)]
        swarm = ask(self._managers()[0], "/swarm")
        wrong = [f"{name} is locked" for name in locked]
        if swarm["RootRotationInProgress"]:
            wrong.append("the change to a new root goes on")
        if self._old_tokens & set(swarm["JoinTokens"].values()):
            wrong.append("a join token that was replaced holds again")
        return wrong
