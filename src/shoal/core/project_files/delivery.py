"""Decides how the source of a relative mount reaches its services.

With Compose, `./x` is on the host that runs the containers. Here it is in a checkout on somebody's laptop.
`./nginx.conf:ro` is therefore sent as a copy, whereas `./data` becomes a folder on a node. Where the stack is deployed
already, its present way usually stays, so that no data is hidden.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple


class Way(Enum):
    # a read-only copy of the checkout's files, in a secret or an image
    COPY = auto()
    # a folder or file of the stack on a node, which keeps its path whoever deploys
    STACK_FOLDER = auto()
    # a path that the nodes must have
    NODE_PATH = auto()
    # decide again with `Source.is_on_a_node`
    ASK_NODES = auto()


class Delivery(NamedTuple):
    way: Way
    reason: str


class Source(NamedTuple):
    """What is known about a path that services mount."""

    # --- from the files
    # not one below `~` or `${PWD}`
    is_relative: bool = True
    is_in_project: bool = True
    # some mount lacks `:ro`
    is_writable: bool = False
    # neither `:rw` nor `x-shoal-files` says otherwise, and it looks like scripts or settings
    seems_only_read: bool = False
    is_near_written_path: bool = False
    may_be_created: bool = False
    looks_like_folder: bool = True
    is_copy_chosen: bool = False
    # --- from the command: it empties a folder only with somebody's consent
    needs_consent: bool = False
    # --- from the checkout
    is_here: bool = True
    can_fill_a_folder: bool = True
    # --- from the swarm
    is_stack_folder: bool = False
    is_deployed_as_copy: bool = False
    is_deployed_from_node: bool = False
    had_files: bool = False
    is_on_a_node: bool | None = None


STAYS_FOLDER = Delivery(Way.STACK_FOLDER, "the stack has it on a node, and a service may have written to it")
SEEMS_READ = Delivery(Way.COPY, "it looks like scripts or settings")
FOUND_ON_NODE = Delivery(Way.STACK_FOLDER, "a node has it, and its mount lacks :ro")
EMPTIED = Delivery(Way.COPY, "it had files, and is missing here")
_ASK = Delivery(Way.ASK_NODES, "a node's own path would go first")


def delivery_of(source: Source) -> Delivery:
    if source.is_near_written_path and source.is_relative:
        return _on_node(source, "a service writes to a path in or around it")
    if source.is_writable:
        return _of_writable(source)
    return _of_read_only(source)


def _of_writable(source: Source) -> Delivery:
    may_be_copy = source.seems_only_read and source.is_relative and source.is_in_project
    if not may_be_copy or source.is_deployed_from_node:
        return _on_node(source, "its mount lacks :ro")
    if source.is_deployed_as_copy:
        return SEEMS_READ
    if source.is_stack_folder:
        return STAYS_FOLDER
    if source.is_on_a_node is None:
        return _ASK
    return FOUND_ON_NODE if source.is_on_a_node else SEEMS_READ


def _of_read_only(source: Source) -> Delivery:
    if source.is_relative and source.may_be_created:
        return Delivery(Way.STACK_FOLDER, "the file lets nodes create it")
    if source.is_copy_chosen and source.is_relative and source.is_here:
        return Delivery(Way.COPY, "the file says so")
    if source.is_stack_folder and not source.is_deployed_as_copy:
        return STAYS_FOLDER
    if not source.is_relative:
        return Delivery(Way.NODE_PATH, "it is no relative path")
    if source.is_deployed_from_node:
        return Delivery(Way.NODE_PATH, "the deployed stack reads it from a node")
    if source.is_here and source.is_in_project:
        return Delivery(Way.COPY, "it is a part of the project that is only read")
    # Compose creates a missing folder. But one that was sent before has only not been built in this checkout.
    if not source.is_here and source.looks_like_folder and source.had_files and source.needs_consent:
        return EMPTIED
    may_be_empty = source.looks_like_folder and not source.had_files
    if not source.is_here and not may_be_empty:
        return Delivery(Way.NODE_PATH, "it is missing here")
    if source.is_on_a_node is None:
        return _ASK
    if source.is_on_a_node:
        return Delivery(Way.NODE_PATH, "a node has it")
    return Delivery(Way.COPY, "no node has it")


def _on_node(source: Source, reason: str) -> Delivery:
    is_new_folder = source.may_be_created or (source.is_writable and source.looks_like_folder)
    is_of_stack = source.is_stack_folder or source.can_fill_a_folder or is_new_folder
    return Delivery(Way.STACK_FOLDER if is_of_stack else Way.NODE_PATH, reason)
