"""The daemon's settings: flags and `daemon.json` become one `Settings`, which is checked before it is used."""
