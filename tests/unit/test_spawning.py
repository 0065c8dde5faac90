"""What a detached process inherits."""

import os
import sys

from shoal.lib.system_calls import output_to, spawn_detached

SHOW = "import os, sys; print(*(os.path.exists(f'/proc/self/fd/{each}') for each in sys.argv[1:]))"


def test_it_keeps_no_pipe_of_another_program_open(tmp_path):
    passed, stray = os.pipe()
    os.set_inheritable(stray, True)
    actions = [*output_to(tmp_path / "log"), (os.POSIX_SPAWN_DUP2, passed, stray + 1)]
    os.waitpid(spawn_detached([sys.executable, "-c", SHOW, str(stray), str(stray + 1)], os.environ, actions), 0)
    os.close(passed)
    os.close(stray)
    assert (tmp_path / "log").read_text() == "False True\n"
