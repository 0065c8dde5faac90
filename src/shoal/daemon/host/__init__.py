"""The daemon on its machine: directories, disks, logs, systemd, and the programs that it needs."""
