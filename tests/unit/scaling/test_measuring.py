"""What a node reads of its cgroups and its gateway for scaling."""

from __future__ import annotations

from pathlib import Path

from shoal.engine.runtime.host import read_host
from shoal.engine.task_load import read_load
from shoal.model.base import replace
from shoal.model.routes import GatewayState, HttpRoute
from shoal.network.routes import layout
from shoal.network.routes.traffic import traffic_of


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def test_both_versions_of_cgroups_leave_out_the_inactive_file_cache(tmp_path: Path) -> None:
    write(
        tmp_path / "v2/c", {"cpu.stat": "usage_usec 7\n", "memory.current": "90\n", "memory.stat": "inactive_file 30\n"}
    )
    write(tmp_path / "cpu,cpuacct/c", {"cpuacct.usage": "7000\n"})
    write(tmp_path / "memory/c", {"memory.usage_in_bytes": "90\n", "memory.stat": "total_inactive_file 30\n"})
    for is_v2, mounts in ((True, ["v2"]), (False, ["cpu,cpuacct", "memory"])):
        host = replace(read_host(), cgroup_v2=is_v2, cgroup_mounts=tuple(str(tmp_path / each) for each in mounts))
        assert read_load(host, "/c") == (7000, 60)
        assert read_load(host, "/gone") is None


def test_ignored_paths_are_words_of_a_map_and_are_not_counted() -> None:
    route = HttpRoute(host="a.test", service_id="id", service_name="web", ignored_paths=("/up",), is_asleep=True)
    assert not layout.is_safe(replace(route, ignored_paths=("/up;shutdown",)))
    slots = layout.assigned(layout.new_slots(1), [layout.key_of(route)])
    maps = layout.lay_out(GatewayState(routes={route.address: route}), slots).maps
    assert maps[layout.IGNORED_MAP] == {"r0:/up": "1"}
    ((key, value),) = maps[layout.ROUTES_MAP].items()
    rows = {"r0": [{"svname": "BACKEND", "stot": "50", "scur": "4"}]}
    replies = (None, "# table: counted", "0x1: key=r0 use=1 exp=0 conn_cur=1 http_req_cnt=9")
    found = [traffic_of(key, value, rows, reply) for reply in replies]
    assert [(each.counted_requests, each.counted_in_progress) for each in found] == [(50, 4), (0, 0), (9, 1)]
