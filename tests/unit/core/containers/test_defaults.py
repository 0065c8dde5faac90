from __future__ import annotations

from shoal.core.containers.defaults import with_log_and_limits
from shoal.model.containers.container import ContainerConfig, ContainerDefaults
from shoal.model.containers.spec import Ulimit

NOFILE, OWN_NOFILE, NPROC = Ulimit(name="nofile", hard=9), Ulimit(name="nofile", hard=5), Ulimit(name="nproc", hard=7)
DEFAULTS = ContainerDefaults(
    log_driver="local", log_options={"max-size": "1m", "max-file": "3"}, ulimits=(NOFILE, NPROC)
)


def test_what_a_container_leaves_to_the_daemon() -> None:
    def logged(driver: str, options: dict[str, str]) -> tuple[str, dict[str, str]]:
        config = ContainerConfig(name="c", image="i", log_driver=driver, log_options=options)
        found = with_log_and_limits(config, DEFAULTS)
        return found.log_driver, found.log_options

    assert logged("", {}) == ("local", {"max-size": "1m", "max-file": "3"})
    assert logged("local", {"max-file": "5"}) == ("local", {"max-size": "1m", "max-file": "5"})
    assert logged("json-file", {}) == ("json-file", {})
    limited = ContainerConfig(name="c", image="i", ulimits=(OWN_NOFILE,))
    assert with_log_and_limits(limited, DEFAULTS).ulimits == (OWN_NOFILE, NPROC)
