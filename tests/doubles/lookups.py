"""Stands in for the registries that a deployment asks."""

RESOLVE_IMAGES = "shoal.cli.stacks.sent_logins.resolve_images"


def for_each_image(resolve):
    """Turn a function of a client and one image into a replacement of `RESOLVE_IMAGES`."""
    return lambda client, images: {image: resolve(client, image) for image in images}
