"""`shoal volume ls --swarm`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

import click

from shoal.cli.screen import YELLOW
from shoal.cli.session import Column, connect, print_list
from shoal.language.texts import age_text, size_text
from shoal.lib.units import SECOND_NS, parse_time_ns
from shoal.model.volumes.moves import OLD_COPY_KEPT_NS

SHORT_NAME_CHARACTERS = 12


def list_swarm_volumes(template: str | None, quiet: bool) -> None:
    """Print all data of the swarm; if `quiet`, only the names of its volumes."""
    found = connect().get("/shoal/volumes", {"all": not quiet})
    if quiet and template is None:
        click.echo("".join(f"{name}\n" for name in dict.fromkeys(item["Name"] for item in found)), nl=False)
        return
    shown = [
        Column("Name", "VOLUME NAME", _name),
        Column("Kind", "KIND", lambda item: item.get("Holds", "")),
        Column("Node", "NODE", lambda item: item["Node"]),
        Column("Size", "SIZE", lambda item: "unknown" if item["Size"] is None else size_text(item["Size"])),
        Column("Service", "SERVICE", lambda item: ",".join(item["Services"])),
        Column("LastBackup", "LAST BACKUP", _last_backup),
        Column("LastProven", "PROVEN", _last_proven),
        Column("Protection", "PROTECTION", _protection),
        Column("OnLoss", "WITHOUT ITS NODE", lambda item: item.get("OnLoss", "")),
        Column("Status", "STATUS", _status, colour=lambda _: YELLOW),
    ]
    print_list(shown, found, template)


def ago(moment: str) -> str:
    """Return the age of a time from the API."""
    return f"{age_text(time.time() - parse_time_ns(moment) / SECOND_NS)} ago"


def _name(item: Mapping[str, Any]) -> str:
    is_anonymous = item.get("Kind") == "anonymous"
    return (
        f"{item['Name'][:SHORT_NAME_CHARACTERS]} (anonymous, at {item['Target']})"
        if is_anonymous
        else str(item["Name"])
    )


def _last_proven(item: Mapping[str, Any]) -> str:
    return ago(item["LastProven"]) if item.get("LastProven") else "never" if item["LastBackup"] else ""


def _protection(item: Mapping[str, Any]) -> str:
    if item["LastBackup"] and not item.get("Unprotected"):
        return "protected" if item.get("LastProven") else "backed up"
    return "" if item["Outdated"] else ": ".join(filter(None, ["not protected", item.get("Unprotected")]))


def _last_backup(item: Mapping[str, Any]) -> str:
    return ago(item["LastBackup"]) if item["LastBackup"] else "" if item["Outdated"] else "none"


def _status(item: Mapping[str, Any]) -> str:
    if item.get("ReplacedAt"):
        return f"outdated, replaced {ago(item['ReplacedAt']).lower()}, kept until volume rm --replaced"
    if item["KeptUntil"]:
        left = age_text(parse_time_ns(item["KeptUntil"]) / SECOND_NS - time.time())
        replaced_at = time.gmtime((parse_time_ns(item["KeptUntil"]) - OLD_COPY_KEPT_NS) / SECOND_NS)
        return f"outdated, removed in {left.lower()}, in use until {time.strftime('%H:%M:%S', replaced_at)} UTC"
    return ", ".join(filter(None, ["outdated" * item["Outdated"], item["Note"]]))
