"""The application behind routes in tests: `app.py PORT [SECONDS_BEFORE_LISTENING]`. SIGTERM kills it at once."""

import asyncio
import os
import signal
import socket
import sys
import time

from aiohttp import web

WHO = {"task": socket.gethostname(), "release": os.environ.get("RELEASE", "")}
PAGE = "".join(f"<li><a href=/items/{number**3}>Item {number}</a></li>" for number in range(100))


async def describe(request):
    body = await request.read()
    await asyncio.sleep(float(request.query.get("wait", 0)))
    headers = {name.lower(): ", ".join(request.headers.getall(name)) for name in request.headers}
    port = request.transport.get_extra_info("peername")[1] if request.transport else 0
    return web.json_response(
        WHO | {"path": request.raw_path, "bytes": len(body), "headers": headers, "port": port},
        status=int(request.query.get("status", 200)),
    )


async def page(_):
    return web.Response(text=PAGE, content_type="text/html")


async def stream(request):
    response = web.StreamResponse()
    await response.prepare(request)
    for number in range(int(request.query["parts"])):
        await response.write(b"%d\n" % number)
        await asyncio.sleep(float(request.query["pause"]))
    return response


async def echo(request):
    peer = web.WebSocketResponse()
    await peer.prepare(request)
    async for message in peer:
        await peer.send_json(WHO | {"echo": message.data})
    return peer


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
time.sleep(float(sys.argv[2]) if sys.argv[2:] else 0)
application = web.Application(client_max_size=64 << 20)
application.router.add_get("/page", page)
application.add_routes([web.get("/stream", stream), web.get("/echo", echo), web.route("*", "/{any:.*}", describe)])
web.run_app(application, port=int(sys.argv[1]), handle_signals=False, access_log=None, print=None)
