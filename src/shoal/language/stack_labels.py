"""The labels with which Docker marks the objects of a stack."""

NAMESPACE_LABEL = "com.docker.stack.namespace"
# which part of a recipe a service is, and the value for the part that has the data
RECIPE_LABEL, RECIPE_MEMBER = "io.shoal.recipe", "member"
# where a member mounts the volume whose data it imports
RECIPE_IMPORT_PATH = "/imported"
IMAGE_LABEL = "com.docker.stack.image"
# of a step of `pre_start`: the full name of its service
STEP_LABEL = "io.shoal.pre-start"
# of a secret or config with data that only the command of a `stack run` gets: the name that it stands in for
RUN_COPY_LABEL = "io.shoal.run-copy"
# of a task's container: what `expose` lists, separated by commas, since a service has no field for it
EXPOSE_LABEL = "shoal.expose"
# of requests: has the same value for all services that one command writes, and marks a deployment's builds
DEPLOYMENT_HEADER = "X-Shoal-Deployment"
# begins that value for the services of a release, which the leader writes itself
CHECKED_DEPLOYMENT = "checked-"


def is_short_name(name: str, stack: str, service_name: str) -> bool:
    """Whether a name is the one that a service has in its stack's file. Every deployment makes that an alias."""
    return f"{stack}_{name}".lower() == service_name.lower()


# who makes a change, as the client claims; percent-encoded
AUTHOR_HEADER = "X-Shoal-Author"
# of requests: the client tells its user if it gets only the last known state
ACCEPTS_STALE_HEADER = "X-Shoal-Accepts-Stale"
# on a service that `shoal stop` has scaled to zero: the number of replicas that `shoal start` gives it back
STOPPED_LABEL = "io.shoal.stopped-replicas"
# the labels of a service's login, allow list and maintenance page, if a person has set these; separated by commas
GUARDS_BY_HAND_LABEL = "io.shoal.guards-by-hand"
# of a response: the log has only the lines that a search has selected. Other daemons ignore that wish.
SEARCHED_HEADER = "X-Shoal-Searched"
