"""Names and platforms of images, and the images that nodes share without a registry."""
