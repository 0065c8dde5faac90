"""What the worker does."""

import hashlib

from celery import Celery
from celery.signals import worker_ready
from django.core.files.base import ContentFile
from django.core.files.storage import default_storage

app = Celery("shop", broker="redis://redis")


@app.task
def write_receipt(attachment: str) -> None:
    """Store the checksum of an upload beside it."""
    if default_storage.exists(f"{attachment}.receipt"):
        return
    with default_storage.open(attachment) as file:
        checksum = hashlib.sha256(file.read()).hexdigest()
    default_storage.save(f"{attachment}.receipt", ContentFile(checksum))


@worker_ready.connect
def repeat_lost_jobs(**_details: object) -> None:
    """Celery can drop the job that it is fetching from Redis when it is told to stop."""
    _, names = default_storage.listdir("")
    for name in names:
        if not name.endswith(".receipt") and not default_storage.exists(f"{name}.receipt"):
            write_receipt.delay(name)
