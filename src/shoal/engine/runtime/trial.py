"""Finds out whether a runtime can start containers on this host. Blocking."""

from __future__ import annotations

import json
import subprocess

from shoal.engine.keeper.processes import runc_error
from shoal.engine.runtime.host import Host
from shoal.engine.runtime.oci import ContainerPaths, make_spec
from shoal.engine.runtime.root.rootfs import ContainerLayout, release
from shoal.engine.runtime.start_errors import start_error_text
from shoal.engine.runtime.users import ProcessUser
from shoal.model.containers.container import ContainerConfig, ImageRecord
from shoal.model.containers.runtimes import Runtime

TRIAL_SECONDS = 20.0
NAME = "trial"
MISSING_PROGRAM = "/missing"


def try_runtime(layout: ContainerLayout, runtime: Runtime, host: Host) -> str:
    """Return why a runtime can't start containers here; empty if it can.

    Starts a container with the usual settings, but without any file. If the only complaint is that its program is
    missing, everything before that worked: namespaces, cgroup, mounts, seccomp.
    """
    bundle = layout.bundle(NAME)
    root = bundle / "rootfs"
    log = bundle / "runc.log"
    places = ContainerPaths(root=str(root), cgroup=layout.cgroup(NAME))
    config = ContainerConfig(name=NAME, image=NAME)
    image, identity = ImageRecord(id=NAME), ProcessUser(uid=0, gid=0)
    command = [*runtime.command, "--root", str(layout.runc_root), "--log", str(log), "--log-format", "json"]
    try:
        root.mkdir(parents=True, exist_ok=True)
        spec = make_spec(config, image, NAME, (MISSING_PROGRAM,), identity, places, host)
        (bundle / "config.json").write_text(json.dumps(spec))
        done = subprocess.run(
            [*command, "run", "--bundle", str(bundle), NAME],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
            timeout=TRIAL_SECONDS,
        )
        reason = runc_error(str(log))
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    finally:
        release(layout, NAME)
    if f'exec: "{MISSING_PROGRAM}"' in start_error_text(reason, MISSING_PROGRAM):
        return ""
    return reason or f"it exited with code {done.returncode} and no message"
