"""What a task of the recipe is given: its variables and its secrets."""

from __future__ import annotations

import hashlib
import hmac
import os
from pathlib import Path

from shoal.recipes.postgres.records import ROLE_FILE_PREFIX, Failure, Settings
from shoal.recipes.postgres.storage.archive import Archive
from shoal.recipes.postgres.storage.bucket import Bucket

SECRETS = Path("/run/secrets")
KEY_ROUNDS = 50_000
# raise it when a job must not give its orders to a member of the last program
PROGRAM_REVISION = 2
SLOTS = (1, 2, 3)


class Task:
    """Attributes:
    service: the name of the members' service.
    former_host: leads to the plain service that the members replace, which isn't on their own network.
    key: what members and jobs sign their messages with.
    fingerprint: is the same in tasks that have the same program, settings and secrets.
    """

    def __init__(self, role: str) -> None:
        name = os.environ["RECIPE_SERVICE"]
        self.service = name if role == "member" else name.removesuffix(f"-{role}")
        self.former_host = ".".join(filter(None, (self.service, os.environ.get("RECIPE_NETWORK"))))
        self.settings = Settings.decode(os.environ["RECIPE_SETTINGS"])
        self.is_rehearsal = "SHOAL_REHEARSAL" in os.environ
        self.password = _read_password("recipe-password", "password")
        # only jobs have them, so that a new role restarts no member
        files = (each.name for each in SECRETS.glob(f"{ROLE_FILE_PREFIX}*"))
        self.role_passwords = {name.removeprefix(ROLE_FILE_PREFIX): _read_password(name, "roles") for name in files}
        secret = (SECRETS / "recipe-archive").read_bytes()
        # the node adds this if the secret has another encoding
        converted = SECRETS / "recipe-archive.utf-8"
        self.bucket = Bucket(converted.read_bytes() if converted.exists() else secret)
        self.archive = Archive(self.bucket, self.service)
        # Unlike the application's password, the archive's never changes, so members understand each other in an update.
        self.key = hashlib.pbkdf2_hmac("sha256", self.bucket.password.encode(), self.service.encode(), KEY_ROUNDS)
        self.member_password = self.sign(b"password")
        self.fingerprint = self.sign(f"{PROGRAM_REVISION}{self.settings.encode()}{self.password}".encode() + secret)

    def sign(self, message: bytes) -> str:
        return hmac.digest(self.key, message, "sha256").hex()

    def host(self, slot: int) -> str:
        return f"{self.service}-{slot}"


def _read_password(file_name: str, option: str) -> str:
    password = (SECRETS / file_name).read_text(errors="replace").rstrip("\n")
    if not password or not password.isprintable() or "\ufffd" in password:
        raise Failure("the secret must have one line of UTF-8, without a carriage return or a byte-order mark", option)
    return password
