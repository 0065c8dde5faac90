"""A plugin for networks and addresses, run as a program: `network_plugin.py SOCKET CALLS`.

Each network is a bridge on the host that has the gateway's address. Calls are appended to the file CALLS. The plugin
keeps addresses in memory only. The option `fail` of a network or endpoint names a call to refuse.
"""

import ipaddress
import json
import socketserver
import subprocess
import sys
from http.server import BaseHTTPRequestHandler
from pathlib import Path

POOL, OWN_ADDRESS, MAC = "10.91.0.0/24", "10.92.0.7/24", "02:00:00:00:00:07"
gateways, endpoints, pools = {}, {}, {}


def ip(text):
    subprocess.run(["ip", *text.split()], check=True, capture_output=True)


def drive(method, body):
    network, endpoint = body.get("NetworkID", "")[:8], body.get("EndpointID", "")[:8]
    match method:
        case "GetCapabilities":
            return {"Scope": "local"}
        case "CreateNetwork":
            if body["Options"]["com.docker.network.generic"].get("fail") == method:
                return {"Err": "no room for networks"}
            gateways[network] = body["IPv4Data"][0].get("Gateway", "")
            ip(f"link add b{network} up type bridge")
            ip(f"address add {gateways[network] or '10.92.0.1/24'} dev b{network}")
        case "DeleteNetwork":
            ip(f"link delete b{network}")
        case "CreateEndpoint":
            endpoints[endpoint] = body["Options"].get("fail")
            ip(f"link add h{endpoint} up master b{network} type veth peer name c{endpoint}")
            return {"Interface": {} if body["Interface"]["Address"] else {"Address": OWN_ADDRESS, "MacAddress": MAC}}
        case "Join":
            if endpoints[endpoint] == method.lower():
                return {"Err": "no room for containers"}
            return {
                "InterfaceName": {"SrcName": f"c{endpoint}", "DstPrefix": "net"},
                "Gateway": gateways[network].partition("/")[0],
                "StaticRoutes": [{"Destination": "10.93.0.0/24", "RouteType": 1}],
            }
        case "DeleteEndpoint":
            # fails unless the link is back on the host
            ip(f"link delete c{endpoint}")
    return None


def manage_addresses(method, body):
    match method:
        case "GetCapabilities":
            return {"RequiresRequestReplay": True}
        case "GetDefaultAddressSpaces":
            return {"LocalDefaultAddressSpace": "here"}
        case "RequestPool":
            if POOL in pools:
                return {"Error": "the pool is in use"}
            pools[POOL] = set()
            return {"PoolID": POOL, "Pool": POOL}
        case "ReleasePool":
            del pools[body["PoolID"]]
        case "RequestAddress":
            used = pools[body["PoolID"]]
            free = (str(each) for each in reversed(list(ipaddress.ip_network(POOL).hosts())) if str(each) not in used)
            used.add(address := body["Address"] or next(free))
            return {"Address": f"{address}/24"}
        case "ReleaseAddress":
            pools[body["PoolID"]].remove(body["Address"])
    return None


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        kind, _, method = self.path[1:].partition(".")
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            result = {"Implements": ["NetworkDriver", "IpamDriver"]}
            if kind != "Plugin":
                result = (drive if kind == "NetworkDriver" else manage_addresses)(method, body)
        except (KeyError, subprocess.CalledProcessError) as error:
            result = {"Err": repr(error)}
        with Path(sys.argv[2]).open("a") as calls:
            print(json.dumps([method, body, result]), file=calls)
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(result).encode())


if __name__ == "__main__":
    Path(sys.argv[1]).unlink(missing_ok=True)
    socketserver.UnixStreamServer(sys.argv[1], Handler).serve_forever()
