"""The index of images that several daemons share."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

from shoal.engine.images.index import Index

DAEMONS = 8


def test_daemons_may_open_and_close_one_index_at_the_same_time(tmp_path):
    for number in range(10):
        path = tmp_path / f"{number}.sqlite"
        together = threading.Barrier(DAEMONS)

        def open_and_close(path=path, together=together):
            together.wait()
            index = Index(path)
            records = index.records()
            index.close()
            return records

        with ThreadPoolExecutor(DAEMONS) as pool:
            opened = [pool.submit(open_and_close) for _ in range(DAEMONS)]
        assert [each.result() for each in opened] == [{}] * DAEMONS


def test_a_tag_belongs_to_a_deployment_until_it_is_set_again(tmp_path):
    index, name = Index(tmp_path / "index.sqlite"), "docker.io/library/app:latest"
    with index._write() as connection:
        connection.execute("INSERT INTO images VALUES ('one', 'manifest', ?, 0)", (b'{"rootfs": {"diff_ids": []}}',))
    with index.tagging_for_deployment([name]):
        index.set_tag(name, "one", 1)
        index.set_tag("docker.io/library/other:latest", "one", 1)
    assert index.records()["one"].deployment_tags == (name,)
    index.set_tag(name, "one", 2)
    assert index.records()["one"].deployment_tags == ()
    index.close()
