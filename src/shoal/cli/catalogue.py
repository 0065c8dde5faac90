"""The container and image commands, which groups and the top level both offer, and Shoal's way for those it lacks.

It imports nothing, because every start of `shoal` reads it.
"""

from __future__ import annotations

Place = tuple[str, str]

_COMMANDS = "shoal.cli.commands"
_FILES = f"{_COMMANDS}.files"
_IMAGE = f"{_COMMANDS}.image"
_INSIDE = f"{_COMMANDS}.inside"
_LIFE = f"{_COMMANDS}.container_life"
_REGISTRY = f"{_COMMANDS}.image_registry"

CONTAINER: dict[str, Place] = {
    "cp": (f"{_COMMANDS}.cp:copy", "Copy files from or to a container"),
    "diff": (f"{_FILES}:diff", "List the changed files of a container"),
    "exec": (f"{_INSIDE}:execute", "Run a command in a running container"),
    "export": (f"{_FILES}:export", "Export a container's filesystem as a tar archive"),
    "inspect": (f"{_COMMANDS}.inspect:inspect_container", "Show container details"),
    "kill": (f"{_LIFE}:kill", "Send a signal to containers"),
    "logs": (f"{_COMMANDS}.container:logs", "Show a container's logs"),
    "ls": (f"{_COMMANDS}.container:list_containers", "List this node's containers"),
    "pause": (f"{_LIFE}:pause", "Pause all processes in containers"),
    "prune": (f"{_COMMANDS}.prune:prune_containers", "Remove all stopped containers"),
    "rename": (f"{_LIFE}:rename", "Rename a container"),
    "restart": (f"{_LIFE}:restart", "Restart containers"),
    "rm": (f"{_LIFE}:remove", "Remove containers"),
    "start": (f"{_LIFE}:start", "Start stopped containers"),
    "stats": (f"{_INSIDE}:stats", "Show the resource usage of containers"),
    "stop": (f"{_LIFE}:stop", "Stop containers"),
    "top": (f"{_INSIDE}:top", "List the processes of a container"),
    "unpause": (f"{_LIFE}:unpause", "Resume paused containers"),
    "wait": (f"{_LIFE}:wait", "Wait until containers have stopped, then print their exit codes"),
}
IMAGE: dict[str, Place] = {
    "history": (f"{_IMAGE}:history", "Show the history of an image"),
    "import": (f"{_IMAGE}:import_image", "Create an image from an archive of a root filesystem"),
    "inspect": (f"{_COMMANDS}.inspect:inspect_image", "Show image details"),
    "load": (f"{_IMAGE}:load", "Load images from an archive"),
    "ls": (f"{_IMAGE}:list_images", "List this node's images"),
    "prune": (f"{_COMMANDS}.prune:prune_images", "Remove unused images"),
    "pull": (f"{_REGISTRY}:pull", "Pull an image from a registry"),
    "push": (f"{_REGISTRY}:push", "Push an image to its registry"),
    "rm": (f"{_IMAGE}:remove", "Remove images"),
    "save": (f"{_FILES}:save", "Save images as a tar archive"),
    "tag": (f"{_IMAGE}:tag", "Add a tag to an image"),
}
# the same commands at the top level, where Docker gives some of them other names
TOP: dict[str, Place] = {
    **{name: place for name, place in CONTAINER.items() if name not in ("inspect", "ls", "prune")},
    "ps": CONTAINER["ls"],
    **{name: place for name, place in IMAGE.items() if name not in ("inspect", "ls", "prune", "rm")},
    "images": IMAGE["ls"],
    "rmi": IMAGE["rm"],
}

_DEPLOY = "Use `shoal deploy`: it builds, pulls and starts the project in this folder."
PULL_OF_PROJECT = "A project needs no pull: `shoal deploy` looks for newer images, and the nodes pull them."
# for the commands of Compose that a product's instructions name, by the group and the unknown word
OTHER_WAYS = {
    "shoal up": _DEPLOY,
    "shoal compose": f"{_DEPLOY} `shoal stack --help` lists the other commands for a project.",
    "shoal down": "Use `shoal stack rm`: it removes the project in this folder, and keeps its volumes.",
    "shoal build": "Use `shoal stack build` for a project, or `docker build` for one image.",
    "shoal run": "Did you mean `shoal service run`? `shoal stack run` takes the service from the project's files.",
    "shoal port": "Use `shoal service ls`: it lists the published ports.",
    "stack pull": PULL_OF_PROJECT,
    "stack exec": "Use `shoal exec SERVICE COMMAND`.",
    "stack restart": "Use `shoal restart SERVICE`.",
    "service restart": "Did you mean `shoal service update --force`?",
}
# for the commands that take any number of services in Compose, if they get a wrong number of arguments
WAYS_FOR_PROJECTS = {
    "shoal logs": "For several services of a project, or all of them, use `shoal stack logs`.",
    "shoal ps": "For the tasks of a project or a service, use `shoal stack ps` or `shoal service ps`.",
}
