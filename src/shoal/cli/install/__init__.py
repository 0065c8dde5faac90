"""Installs and removes `shoald` as a service of a host. `shoal install` and the Debian package run the same modules."""
