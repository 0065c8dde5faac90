"""All of the shop's settings."""

import secrets
from pathlib import Path

# The shop signs nothing. An application with sessions reads a lasting key from a secret.
SECRET_KEY = secrets.token_hex()
# only the route's own name reaches nginx
ALLOWED_HOSTS = ["*"]
INSTALLED_APPS = ["django.contrib.staticfiles", "shop"]
ROOT_URLCONF = "shop.views"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "db",
        "NAME": "postgres",
        "USER": "postgres",
        "PASSWORD": Path("/run/secrets/db_password").read_text().strip(),
    }
}
STATIC_ROOT, STATIC_URL = "/app/static", "/static/"
MEDIA_ROOT, MEDIA_URL = "/app/uploads", "/uploads/"
USE_TZ = True
TIME_ZONE = "UTC"
# without this, Django prints the errors of requests only while debugging
LOGGING = {"version": 1, "handlers": {"log": {"class": "logging.StreamHandler"}}, "root": {"handlers": ["log"]}}
