"""Which version of a project's file a node gets."""

from __future__ import annotations

import msgspec
import pytest

from shoal.core.deployments.folder_versions import current_folders, shared_folder_warnings
from shoal.core.deployments.undoing import KEEPS_DATA_WITH_EARLIER_FILES, choose_what_to_undo
from shoal.core.project_files.merging import FileAction, Ledger, action_for
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.containers.project_files import LABEL_PREFIX, NODE, SentFiles
from shoal.model.deployments import DeploymentFailure, DeploymentState, ServiceChange, StackDeployment
from tests.doubles.releasing import container
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of


def with_files(name, content):
    site = mount("/srv/site")
    label = msgspec.json.encode(SentFiles(name="site", content=content)).decode()
    spec = container(labels={LABEL_PREFIX + site.target: label})(spec_of(name, site))
    return replace(spec, labels={NAMESPACE_LABEL: "shop"})


@pytest.mark.parametrize(("winner", "action"), [("", FileAction.WRITE), (NODE, FileAction.KEEP)])
def test_a_file_that_the_service_has_deleted_returns_unless_the_node_wins(winner, action):
    ledger = Ledger(sent={"install.php": "fold:644"})
    assert action_for(ledger, "install.php", "fnew:644", None, winner) == action


@pytest.mark.parametrize(("wanted", "action"), [(None, FileAction.KEEP), ("fnew:644", FileAction.CONFLICT)])
def test_a_folder_of_the_service_conflicts_only_with_something_in_its_place(wanted, action):
    ledger = Ledger(sent={"cache": "fold:644"}, own={"cache": ["fold"]})
    assert action_for(ledger, "cache", wanted, "d:755", "") == action


def test_a_folder_without_a_history_has_the_files_of_its_service():
    swarm = DataSwarm(with_files("web", "A"))
    assert current_folders(swarm.view, "shop")["/srv/site"].version.files.content == "A"


@pytest.mark.parametrize(("others", "earlier", "count"), [(["worker"], "A", 1), (["worker"], "B", 0), ([], "A", 0)])
def test_a_rollback_warns_only_if_it_changes_the_files_of_another_service(others, earlier, count):
    swarm = DataSwarm(*(with_files(name, "B") for name in ("web", *others)))
    assert len(shared_folder_warnings(swarm.view, with_files("web", "B"), with_files("web", earlier))) == count


@pytest.mark.parametrize("has_other_data", [False, True])
def test_services_that_share_a_folder_go_back_together_unless_they_have_other_data(has_other_data):
    changes = {
        name: ServiceChange(before=with_files(name, "A"), after=with_files(name, "B")) for name in ("web", "worker")
    }
    worker = changes["worker"].after
    if has_other_data:
        worker = container(mounts=(mount("/srv/site"), mount("queue")), image="redis")(worker)
    swarm = DataSwarm(changes["web"].after, worker)
    state = DeploymentState(watched=tuple(changes), failure=DeploymentFailure(service="web", reason="it has crashed"))
    deployment = StackDeployment(stack="shop", number=2, at_ns=1, author="ann", changes=changes, state=state)
    undoing = choose_what_to_undo(swarm.view, deployment, changes, swarm.now_ns)
    assert list(undoing.returning) == (["web"] if has_other_data else ["web", "worker"])
    assert undoing.kept == ({"worker": KEEPS_DATA_WITH_EARLIER_FILES} if has_other_data else {})
