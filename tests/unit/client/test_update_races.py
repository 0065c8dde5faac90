from unittest.mock import Mock

import pytest

from shoal.client.connection import MAX_UPDATE_ATTEMPTS, Client, RemoteError


def test_a_deployment_outlasts_a_scheduled_run_between_its_requests():
    client = Mock()
    client.get.side_effect = [{"ID": "id", "Spec": {}, "Version": {"Index": index}} for index in (1, 2)]
    client.post.side_effect = [RemoteError("update out of sequence", 500), {}]
    Client.change(client, "/services/id")
    assert [call.args[2] for call in client.post.call_args_list] == [{"version": 1}, {"version": 2}]


@pytest.mark.parametrize(("message", "attempts"), [("update out of sequence", MAX_UPDATE_ATTEMPTS), ("port in use", 1)])
def test_it_gives_up(message, attempts):
    client = Mock()
    client.get.return_value = {"ID": "id", "Spec": {}, "Version": {"Index": 1}}
    client.post.side_effect = RemoteError(message, 500)
    with pytest.raises(RemoteError, match=message):
        Client.change(client, "/services/id")
    assert client.post.call_count == attempts
