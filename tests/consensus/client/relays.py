"""A relay that loses responses."""

import asyncio
import contextlib

from consensus.runtime.net.addresses import split_address


@contextlib.asynccontextmanager
async def losing_responses(address, markers, reconnects=True):
    """Yield a relay that disconnects instead of delivering the next marker, which it removes."""
    handlers = []

    async def copy(reader, writer, markers):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                if markers and markers[0] in data:
                    markers.pop(0)
                    return
                writer.write(data)

    async def relay(reader, writer):
        handlers.append(asyncio.current_task())
        if not reconnects:
            server.close()
        from_member, to_member = await asyncio.open_connection(*split_address(address))
        await asyncio.gather(copy(reader, to_member, []), copy(from_member, writer, markers))

    async with await asyncio.start_server(relay, "127.0.0.1", 0) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await asyncio.gather(*handlers)
