"""The name server of `zone.test`, on loopback. It takes signed updates of TXT records (RFC 2136), and prints them."""

import socketserver
import threading

import dns.flags
import dns.message
import dns.rrset
import dns.tsigkeyring
import dns.update

ADDRESS, KEY = "127.0.0.99", "hmac-sha256:key:c2VjcmV0"
RECORDS = {
    ("zone.test.", "SOA"): "ns.zone.test. root.zone.test. 1 1 1 1 1",
    ("zone.test.", "NS"): "ns.zone.test.",
    ("ns.zone.test.", "A"): ADDRESS,
    ("_acme-challenge.private.zone.test.", "CNAME"): "delegated.zone.test.",
}


def respond(wire: bytes) -> bytes:
    query = dns.message.from_wire(wire, keyring=dns.tsigkeyring.from_text(dict([KEY.split(":")[1:]])))
    response = dns.message.make_response(query)
    response.flags |= dns.flags.AA
    if isinstance(query, dns.update.UpdateMessage):
        for change in query.update if query.had_tsig else ():
            RECORDS[str(change.name), "TXT"] = "" if change.deleting else str(change[0])
            print("removed" if change.deleting else "added", change.name, flush=True)
        return response.to_wire()
    name = str(query.question[0].name)
    for kind in ("CNAME", query.question[0].rdtype.name):
        if value := RECORDS.get((name, kind)):
            response.answer.append(dns.rrset.from_text(name, 1, "IN", kind, value))
            name = value
    return response.to_wire()


class Datagram(socketserver.DatagramRequestHandler):
    def handle(self) -> None:
        self.wfile.write(respond(self.packet))


class Stream(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        wire = respond(self.rfile.read(int.from_bytes(self.rfile.read(2))))
        self.wfile.write(len(wire).to_bytes(2) + wire)


if __name__ == "__main__":
    for server in (socketserver.UDPServer((ADDRESS, 53), Datagram), socketserver.TCPServer((ADDRESS, 53), Stream)):
        threading.Thread(target=server.serve_forever).start()
    print("ready", flush=True)
