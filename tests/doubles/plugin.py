"""A plugin for volumes and logs, run as a program: `plugin.py SOCKET STATE MOUNTS`.

Volumes are directories in STATE/volumes, bound into MOUNTS while they are used. Calls are appended to STATE/calls, and
logs to STATE/NAME.log. If STATE/gate is a FIFO, mounting waits for it.
"""

import ctypes
import json
import shutil
import signal
import socketserver
import sys
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path

MS_BIND = 4096


def copy_log(source, path):
    with source, path.open("ab", buffering=0) as target:
        shutil.copyfileobj(source, target)


def answer(method, body, state, mounts):
    name, libc = body.get("Name", ""), ctypes.CDLL(None)
    data, place = state / "volumes" / name, mounts / name
    match method:
        case "Activate":
            return {"Implements": ["VolumeDriver", "LogDriver"]}
        case "Capabilities":
            return {"Capabilities": {"Scope": "global"}}
        case "Create":
            data.mkdir(parents=True)
        case "Get":
            return {"Volume": {"Name": name, "Status": {"files": len(list(data.iterdir()))}}}
        case "List":
            return {"Volumes": [{"Name": path.name} for path in data.glob("*")]}
        case "Remove":
            shutil.rmtree(data)
        case "Mount":
            if (state / "gate").exists():
                (state / "gate").read_text()
            place.mkdir(parents=True, exist_ok=True)
            failed = libc.mount(bytes(data), bytes(place), None, MS_BIND, None)
            return {"Err": "the disk is gone"} if failed else {"Mountpoint": str(place)}
        case "Unmount":
            libc.umount(bytes(place))
        case "StartLogging":
            if "url" not in body["Info"]["Config"]:
                return {"Err": "url is required"}
            files = Path(body["File"]).open("rb", buffering=0), state / f"{body['Info']['ContainerName'][1:]}.log"  # noqa: SIM115
            threading.Thread(target=copy_log, args=files, daemon=True).start()
    return {}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        state, mounts = map(Path, sys.argv[2:])
        method, body = self.path.partition(".")[2], json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with (state / "calls").open("a") as calls:
            print(json.dumps([method, body]), file=calls)
        try:
            result = answer(method, body, state, mounts)
        except OSError as error:
            result = {"Err": error.strerror}
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(result).encode())


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    socketserver.ThreadingUnixStreamServer(sys.argv[1], Handler).serve_forever()
