import asyncio
import os
from asyncio import selector_events
from pathlib import Path

from shoal.network.proxy import forwarding as proxy_flows
from shoal.network.proxy import supervisor as proxy
from shoal.network.proxy.supervisor import ProxySupervisor


def test_one_that_was_only_just_started_ends_with_the_rest(tmp_path, monkeypatch):
    """It would make its lock in a directory that is being taken away."""
    monkeypatch.setattr(proxy, "host_has_ipv6", lambda: True)
    started = []
    spawn = os.posix_spawnp
    monkeypatch.setattr(
        os, "posix_spawnp", lambda *words, **keywords: started.append(spawn(*words, **keywords)) or started[-1]
    )
    (tmp_path / proxy.DIRECTORY).mkdir()
    supervisor = ProxySupervisor(tmp_path)
    supervisor.set_forwards((("tcp", 0, "127.0.0.1", 1),))
    supervisor.stop()
    assert [pid for pid in started if Path(f"/proc/{pid}").exists()] == []
    assert len(started) == 1


def test_what_a_client_says_before_the_target_answers_is_kept(monkeypatch):
    """Python 3.11.2 begins to read a connection that was paused while it was made."""

    def read_though_paused(transport, descriptor, callback):
        if not transport.is_closing():
            transport._loop._add_reader(descriptor, callback)

    monkeypatch.setattr(selector_events._SelectorTransport, "_add_reader", read_though_paused)

    async def ask():
        loop = asyncio.get_running_loop()
        said = asyncio.Event()
        connect = loop.create_connection

        async def connect_late(*arguments, **keywords):
            await said.wait()
            return await connect(*arguments, **keywords)

        async def echo(reader, writer):
            writer.write(await reader.readline())
            writer.close()

        target = await asyncio.start_server(echo, "127.0.0.1", 0)
        forward = proxy_flows.TcpForward(0, target.sockets[0].getsockname())
        await forward.start()
        port = forward._socket.getsockname()[1]
        reader, writer = await asyncio.open_connection("::1", port)
        monkeypatch.setattr(loop, "create_connection", connect_late)
        writer.write(b"early\n")
        for _ in range(20):
            # the loop has looked at all sockets so often
            await asyncio.sleep(0)
        said.set()
        answer = await reader.readline()
        writer.close()
        forward.close()
        target.close()
        return answer

    assert asyncio.run(asyncio.wait_for(ask(), 20)) == b"early\n"
