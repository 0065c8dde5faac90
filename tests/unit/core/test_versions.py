"""A release works with its predecessor only, and uses nothing new until every node has it."""

import ast
import asyncio
from pathlib import Path

import pytest

from shoal import __version__
from shoal.core import versions
from shoal.core.versions import check_upgraded, is_upgraded
from shoal.errors import Conflict
from shoal.language.predecessor import PREDECESSOR, release_of, why_too_old
from shoal.lib.clock import SystemClock
from shoal.lib.ids import Ids
from shoal.manager.sessions.dispatcher import Dispatcher
from shoal.model.actions import Create, PatchNode
from shoal.model.base import replace
from shoal.model.messages import EndSession, OpenSession
from shoal.model.node_port import Identity
from shoal.model.objects import ManagerStatus, Node, NodeDescription, NodeStatus
from shoal.model.states import NodeState, Role
from shoal.rpc.link import make_pair
from tests.doubles.consensus import make_store
from tests.doubles.swarm import PureSwarm

GUARDS = ("is_outdated", "is_upgraded", "check_upgraded")


def test_the_predecessor_is_the_release_before_this_one():
    major, minor = release_of(__version__)
    assert release_of(PREDECESSOR) == (major, minor - 1)


@pytest.mark.parametrize("version", ["0.9.0", "0.9.3+1.ab", __version__, "0.11.0", "1.0.0"])
def test_the_predecessor_and_later_releases_are_admitted(version):
    assert not why_too_old("b", version)


@pytest.mark.parametrize("version", ["0.8.0", "0.3.0", ""])
def test_the_leader_refuses_an_older_node_and_notes_why(version):
    async def check():
        store, (ours, theirs) = make_store(SystemClock()), make_pair()
        await store.update(lambda _: [Create(object=Node(id="b", status=NodeStatus(state=NodeState.UNKNOWN)))])
        await ours.send(OpenSession(node_id="b", description=NodeDescription(shoal_version=version)))
        await Dispatcher(store, Ids()).serve(theirs, Identity(node_id="b", role=Role.WORKER, cluster_id="c"), "")
        answer = await ours.receive()
        assert isinstance(answer, EndSession)
        assert not answer.removed
        assert f"install Shoal {PREDECESSOR} there first" in answer.reason
        assert store.view.node("b").status.message == answer.reason

    asyncio.run(check())


@pytest.mark.parametrize(
    ("is_manager", "state", "counts"),
    [
        (False, NodeState.READY, True),
        (False, NodeState.UNKNOWN, True),
        (False, NodeState.DOWN, False),
        (True, NodeState.DOWN, True),
    ],
)
def test_every_manager_counts_and_every_node_that_is_not_down(is_manager, state, counts):
    swarm = PureSwarm(2)
    assert is_upgraded(swarm.view, since=__version__)
    old = replace(swarm.node("n2").description, hostname="n2", shoal_version=f"{PREDECESSOR}.0")
    swarm.apply(PatchNode(id="n2", description=old, status=NodeStatus(state=state)))
    if is_manager:
        swarm.apply(PatchNode(id="n2", manager_status=ManagerStatus(raft_id=2, address="")))
    assert is_upgraded(swarm.view, since=__version__) != counts
    if counts:
        with pytest.raises(Conflict, match=f"finish the upgrade first: n2 runs {PREDECESSOR}.0"):
            check_upgraded(swarm.view, since=__version__)
    assert is_upgraded(swarm.view, since=PREDECESSOR), "a forgotten guard turns nothing off"


def needless_guards(source: str) -> list[int]:
    """Return the lines of the guards that name no release, or one that every admitted node has."""
    lines = []
    for call in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)):
        is_guard = ast.unparse(call.func).rpartition(".")[2] in GUARDS
        for release in (each.value for each in call.keywords if is_guard and each.arg == "since"):
            named = release_of(release.value) if isinstance(release, ast.Constant) else ()
            if not release_of(PREDECESSOR) < named <= release_of(__version__):
                lines.append(call.lineno)
    return lines


def test_a_guard_must_name_a_release_that_the_predecessor_lacks():
    assert not needless_guards(f"is_upgraded(view, since={__version__!r})")
    for release in (repr(PREDECESSOR), "'99.0'", "__version__"):
        assert needless_guards(f"versions.check_upgraded(view, since={release})") == [1]


def test_no_guard_waits_for_a_release_that_every_node_has():
    own_file = Path(versions.__file__)
    sources = {path: path.read_text() for path in own_file.parents[1].rglob("*.py") if path != own_file}
    found = [f"{path}:{line}" for path, text in sources.items() if "since=" in text for line in needless_guards(text)]
    assert not found, "delete these guards"
