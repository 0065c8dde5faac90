"""The labels with which Docker marks the objects of a stack."""

NAMESPACE_LABEL = "com.docker.stack.namespace"
IMAGE_LABEL = "com.docker.stack.image"
# of requests: has the same value for all services that one deployment writes
DEPLOYMENT_HEADER = "X-Shoal-Deployment"
# begins that value if the manager has checked the whole stack beforehand
CHECKED_DEPLOYMENT = "checked-"
