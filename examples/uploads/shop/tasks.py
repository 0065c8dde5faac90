"""What the worker does."""

import hashlib

from celery import Celery
from django.core.files.base import ContentFile
from django.core.files.storage import default_storage

app = Celery("shop", broker="redis://redis")


@app.task
def write_receipt(attachment: str) -> None:
    """Store the checksum of an upload beside it."""
    with default_storage.open(attachment) as file:
        checksum = hashlib.sha256(file.read()).hexdigest()
    default_storage.save(f"{attachment}.receipt", ContentFile(checksum))
