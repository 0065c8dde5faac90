"""The kinds of findings. Programs rely on their names. `findings/causes.py` lists the causes of each."""

from __future__ import annotations

# the heading of each kind in the dashboard
KINDS: dict[str, str] = {}


def _kind(name: str, title: str) -> str:
    KINDS[name] = title
    return name


RELEASE = _kind("release", "A release has failed")
REPLICAS = _kind("replicas", "Tasks are missing")
SPREAD = _kind("spread", "Replicas are unevenly spread")
CRASHES = _kind("crashes", "A service keeps crashing")
UPDATE = _kind("update", "An update stands still")
JOB = _kind("job", "A job has failed or is overdue")
REGISTRY = _kind("registry", "A tag can't be followed")
IMAGE = _kind("image", "An image has no second copy")
MEMBERS = _kind("members", "A quorum needs attention")
PRIMARY = _kind("primary", "A service has no primary")
ROUTE = _kind("route", "Requests fail")
SLOW = _kind("slow", "A route is slow")
PROXY = _kind("proxy", "A proxy isn't listed")
CERTIFICATE = _kind("certificate", "A certificate needs attention")
GATEWAY = _kind("gateway", "A node doesn't serve all routes")
NODE = _kind("node", "A node is down")
CLONE = _kind("clone", "Two hosts claim to be one node")
QUORUM = _kind("quorum", "The majority is at risk")
ADDRESS = _kind("address", "The floating address fails")
LOOP = _kind("loop", "The leader keeps failing")
DISK = _kind("disk", "A disk is nearly full or fails")
MEMORY = _kind("memory", "Memory runs out")
PATH = _kind("path", "Nodes can't reach each other")
LINK = _kind("link", "A link is unreliable")
HOST = _kind("host", "A host has a problem")
UNCHECKED = _kind("unchecked", "A node isn't checked")
SUBNET = _kind("subnet", "A network hides hosts")
HEARTBEAT = _kind("heartbeat", "The heartbeat is missing")
NOTIFY = _kind("notify", "Notifications don't arrive")
DATA = _kind("data", "A task lacks its data")
UNPROTECTED = _kind("unprotected", "Data has no backup")
DATA_RISK = _kind("data-risk", "Data is at risk")
MOVE = _kind("move", "A volume wasn't moved or restored")
STANDBY = _kind("standby", "A standby copy needs attention")
FAILOVER = _kind("failover", "A failover has lost writes")
BACKUP = _kind("backup", "A backup needs attention")
BACKUP_ENDED = _kind("backup-ended", "Backups have ended")
EXPOSED = _kind("exposed", "A private port is public")
GIT = _kind("git", "A service has a git repository")
ROTATION = _kind("rotation", "A new root certificate waits")
TOKEN = _kind("token", "A token expires")
