"""Labs wait for room in the order of their arrival. Each `Admission` here stands for a process."""

import threading
from pathlib import Path

from tests.suite.admission import Admission
from tests.waiting import wait_for


def test_a_small_lab_does_not_overtake_a_large_one(tmp_path):
    def enter(nodes):
        with Admission(tmp_path, places=4).of(nodes):
            entered.append(nodes)

    def in_line():
        return Path("/proc/locks").read_text().count(f":{(tmp_path / 'line').stat().st_ino} ")

    entered, first = [], Admission(tmp_path, places=4)
    with first.of(2):
        enter(2)
        for count, nodes in enumerate((9, 1), start=1):
            threading.Thread(target=enter, args=(nodes,), daemon=True).start()
            wait_for(lambda count=count: in_line() == count, "it stands in line")
        with first.of(3):
            assert entered == [2], "a process that has places gets more at once, and only that one"
    wait_for(lambda: entered == [2, 9, 1], "both have had their turn")
