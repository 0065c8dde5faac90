"""`shoal container prune`, `image prune` and `system prune`: remove what is unused, after confirmation."""

from __future__ import annotations

import click

from shoal.cli.grammar import command, flag
from shoal.cli.session import confirm, connect, filter_query, print_deleted
from shoal.client.connection import Client
from shoal.errors import InvalidArgument
from shoal.language.texts import size_text
from shoal.lib.safe_text import printable_line


def _prune_containers(client: Client, filters: tuple[str, ...]) -> int:
    done = client.post("/containers/prune", query=filter_query(filters))
    print_deleted("Containers", done.get("ContainersDeleted") or [])
    return int(done["SpaceReclaimed"])


def _prune_images(client: Client, filters: tuple[str, ...], *, all_unused: bool) -> int:
    conditions = (*filters, f"dangling={str(not all_unused).lower()}")
    done = client.post("/images/prune", query=filter_query(conditions))
    lines = [
        f"{word.lower()}: {item[word]}"
        for item in done.get("ImagesDeleted") or ()
        for word in ("Untagged", "Deleted")
        if item.get(word)
    ]
    print_deleted("Images", lines)
    return int(done["SpaceReclaimed"])


def _print_freed(size_bytes: int) -> None:
    click.echo(f"Total reclaimed space: {size_text(size_bytes, digits=4)}")


@command("prune", "[OPTIONS]", "Remove all stopped containers")
@flag("--filter", "filter", "Filter what to remove, such as until=24h", many=True)
@flag("--force", text="Don't ask for confirmation", short="-f")
def prune_containers(filter: tuple[str, ...], force: bool | None) -> None:  # noqa: A002
    """Remove stopped containers after confirmation."""
    confirm("WARNING! This will remove all stopped containers.", force=bool(force))
    _print_freed(_prune_containers(connect(), filter))


@command("prune", "[OPTIONS]", "Remove unused images")
@flag("--all", text="Remove all unused images, not just untagged ones", short="-a")
@flag("--filter", "filter", "Filter what to remove, such as until=24h", many=True)
@flag("--force", text="Don't ask for confirmation", short="-f")
def prune_images(all: bool | None, filter: tuple[str, ...], force: bool | None) -> None:  # noqa: A002
    """Remove unused images after confirmation."""
    confirm(f"WARNING! This will remove {_images_text(all_unused=bool(all))}.", force=bool(force))
    _print_freed(_prune_images(connect(), filter, all_unused=bool(all)))


def _prune_swarm(*, is_dry_run: bool, force: bool) -> None:
    warning = "WARNING! This will remove, on all nodes, the images pulled for tasks that no revision needs."
    confirm(warning, force=force or is_dry_run)
    nodes = connect().post("/shoal/images/prune", query={"dryRun": is_dry_run})
    verb = "would remove" if is_dry_run else "removed"
    for node in nodes:
        name = printable_line(node["Hostname"] or node["NodeID"])
        if node["Hindrance"]:
            click.echo(f"{name}: skipped: {printable_line(node['Hindrance'])}")
        elif not node["Images"]:
            click.echo(f"{name}: nothing to remove")
        for image in node["Images"]:
            click.echo(f"{name}: {verb} {image}")
    freed_bytes = sum(node["SpaceReclaimed"] for node in nodes)
    if is_dry_run:
        click.echo(f"Total reclaimable space: {size_text(freed_bytes, digits=4)}")
    else:
        _print_freed(freed_bytes)


def _images_text(*, all_unused: bool) -> str:
    return "all images without at least one container associated to them" if all_unused else "all dangling images"


@command("prune", "[OPTIONS]", "Remove this node's stopped containers and unused networks, images and build cache")
@flag("--all", text="Remove all unused images, not just untagged ones", short="-a")
@flag("--dry-run", text="With --swarm: only show what would be removed")
@flag("--filter", "filter", "Filter what to remove, such as label=KEY", many=True)
@flag("--force", text="Don't ask for confirmation", short="-f")
@flag("--swarm", text="Instead remove, on all nodes, the images pulled for tasks that no revision needs")
@flag("--volumes", text="Remove anonymous volumes too")
def prune_system(
    all: bool | None,  # noqa: A002
    filter: tuple[str, ...],  # noqa: A002
    force: bool | None,
    volumes: bool | None,
    swarm: bool | None,
    dry_run: bool | None,
) -> None:
    """Remove containers first, because they keep the other objects in use."""
    if swarm and (all or filter or volumes):
        raise InvalidArgument("--swarm only removes images that no revision needs: omit --all, --filter and --volumes")
    if swarm:
        _prune_swarm(is_dry_run=bool(dry_run), force=bool(force))
        return
    if dry_run:
        raise InvalidArgument("--dry-run needs --swarm; for this node, `shoal system df` shows what a prune frees")
    if volumes and any(text.startswith("until=") for text in filter):
        raise InvalidArgument('the "until" filter is not supported with "--volumes"')
    what = ["all stopped containers", "all networks not used by at least one container"]
    if volumes:
        what.append("all anonymous volumes not used by at least one container")
    what.append(_images_text(all_unused=bool(all)))
    what.append("unused build cache")
    shown = "".join(f"  - {text}\n" for text in what)
    if filter:
        shown += "\n  Items to be pruned will be filtered with:\n" + "".join(f"  - {text}\n" for text in filter)
    confirm(f"WARNING! This will remove:\n{shown}", force=bool(force))
    client = connect()
    freed_bytes = _prune_containers(client, filter)
    networks = client.post("/networks/prune", query=filter_query(filter)).get("NetworksDeleted") or []
    print_deleted("Networks", networks)
    if volumes:
        done = client.post("/volumes/prune", query=filter_query(filter))
        print_deleted("Volumes", done.get("VolumesDeleted") or [])
        freed_bytes += int(done["SpaceReclaimed"])
    freed_bytes += _prune_images(client, filter, all_unused=bool(all))
    done = client.post("/build/prune", query={"all": bool(all), **filter_query(filter)})
    print_deleted("build cache objects", done.get("CachesDeleted") or [])
    freed_bytes += int(done["SpaceReclaimed"])
    _print_freed(freed_bytes)
