"""How a mount is delivered: each row differs from a folder of the project that is mounted read-only."""

import pytest

from shoal.core.project_files.delivery import Source, Way, delivery_of

WRITABLE = {"is_writable": True}
SETTINGS = WRITABLE | {"seems_only_read": True}
MISSING = {"is_here": False, "can_fill_a_folder": False}
MISSING_FILE = MISSING | {"looks_like_folder": False}
STORED = {"is_stack_folder": True}
PERSONAL = MISSING | {"is_relative": False}


@pytest.mark.parametrize(
    ("facts", "way"),
    [
        ({}, Way.COPY),
        (STORED, Way.STACK_FOLDER),
        (STORED | MISSING_FILE, Way.STACK_FOLDER),
        (STORED | PERSONAL, Way.STACK_FOLDER),
        (STORED | {"is_deployed_from_node": True}, Way.STACK_FOLDER),
        (STORED | {"is_copy_chosen": True}, Way.COPY),
        (STORED | MISSING | {"is_copy_chosen": True}, Way.STACK_FOLDER),
        (STORED | {"is_deployed_as_copy": True}, Way.COPY),
        (PERSONAL, Way.NODE_PATH),
        ({"is_deployed_from_node": True}, Way.NODE_PATH),
        ({"may_be_created": True}, Way.STACK_FOLDER),
        ({"is_near_written_path": True, "is_copy_chosen": True}, Way.STACK_FOLDER),
        (MISSING_FILE | {"is_near_written_path": True}, Way.NODE_PATH),
        ({"is_in_project": False}, Way.ASK_NODES),
        ({"is_in_project": False, "is_on_a_node": True}, Way.NODE_PATH),
        (MISSING | {"is_on_a_node": False}, Way.COPY),
        (MISSING | {"had_files": True}, Way.NODE_PATH),
        (MISSING | {"had_files": True, "needs_consent": True}, Way.COPY),
        (MISSING_FILE, Way.NODE_PATH),
        (WRITABLE | {"is_deployed_as_copy": True}, Way.STACK_FOLDER),
        (WRITABLE | MISSING, Way.STACK_FOLDER),
        (WRITABLE | MISSING_FILE, Way.NODE_PATH),
        (WRITABLE | MISSING_FILE | STORED, Way.STACK_FOLDER),
        (SETTINGS, Way.ASK_NODES),
        (SETTINGS | {"is_on_a_node": False}, Way.COPY),
        (SETTINGS | {"is_on_a_node": True}, Way.STACK_FOLDER),
        (SETTINGS | {"is_deployed_from_node": True}, Way.STACK_FOLDER),
        (SETTINGS | STORED, Way.STACK_FOLDER),
        (SETTINGS | STORED | {"is_deployed_as_copy": True}, Way.COPY),
    ],
)
def test_the_way_of_a_mount(facts, way):
    assert delivery_of(Source(**facts)).way is way
