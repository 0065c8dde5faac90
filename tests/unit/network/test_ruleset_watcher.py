"""When a node's rules and the host's firewall are looked after."""

import asyncio
import os

from shoal.network.firewall import watcher as rules_keeper
from shoal.network.firewall.watcher import RulesetWatcher
from shoal.network.kernel.ruleset_events import RulesetChange


class Events:
    """A pipe in the place of the kernel's events."""

    def __init__(self):
        self.descriptor, self.told = os.pipe()
        self.waiting = []

    def emit(self, changed):
        self.waiting.append(changed)
        os.write(self.told, b"!")

    def fileno(self):
        return self.descriptor

    def read(self):
        os.read(self.descriptor, 1)
        return self.waiting.pop(0)

    def close(self):
        os.close(self.told)
        os.close(self.descriptor)


def test_each_kind_of_change_has_its_own_answer(monkeypatch):
    monkeypatch.setattr(rules_keeper, "PAUSE_SECONDS", 0)

    async def watch():
        events = Events()
        done, looks = asyncio.Event(), []

        async def repair():
            looks.append("repair")
            done.set()

        async def open_firewall():
            looks.append("open")
            done.set()
            # the second time it is not ready yet
            return looks.count("open") != 2

        async def until(count):
            while len(looks) < count:
                done.clear()
                await done.wait()

        watcher = asyncio.create_task(RulesetWatcher(events, repair, open_firewall).run())
        await until(2)
        assert sorted(looks) == ["open", "repair"], "both run once at the start"
        events.emit(RulesetChange(own=True))
        await until(3)
        assert looks[2:] == ["repair"]
        events.emit(RulesetChange(others=True))
        await until(5)
        assert looks[3:] == ["open", "open"], "it is tried again"
        watcher.cancel()
        await asyncio.wait([watcher])
        events.close()

    asyncio.run(asyncio.wait_for(watch(), 20))
