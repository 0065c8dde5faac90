"""Copies of volumes, made by the distribution's rsync and restic. Imported only when one is needed."""
