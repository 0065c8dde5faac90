"""The names of a Compose file that nobody has named. It imports nothing, since many commands look for such a file."""

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
