"""Stands in for the programs that copy data between two simulated hosts."""

from shoal.agent.volumes.pieces import Receive
from shoal.model.volumes import calls
from shoal.rpc.relay import NodeEnd


async def exchange(end: NodeEnd, receive: Receive, data: bytes) -> bytes:
    """Be one side of a run of rsync or btrfs; return what the other has sent."""
    for piece in (data, b""):
        await end.send(calls.CopyPiece(data=piece))
    frames = []
    while len(frames) < 4:
        frames.append(frame := await receive())
        if isinstance(frame, calls.CopyPiece):
            await end.send(calls.CopyPieceTaken())
    return b"".join(each.data for each in frames if isinstance(each, calls.CopyPiece))
