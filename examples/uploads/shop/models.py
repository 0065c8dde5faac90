"""The shop's table."""

from django.db import models


class Order(models.Model):
    """`attachment` is the path of a file in the volume of uploads."""

    attachment = models.FileField()
