"""channels-redis, the channel layers of Django Channels: direct messages, groups and full channels."""

import asyncio

from channels.exceptions import ChannelFull
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from checks import URL, ok


async def main() -> None:
    layer = RedisChannelLayer(hosts=[URL], capacity=3)
    await layer.send("one", {"type": "hello", "text": "x"})
    ok("a message to one", await asyncio.wait_for(layer.receive("one"), 10) == {"type": "hello", "text": "x"})
    names = [await layer.new_channel() for _ in range(5)]
    for name in names:
        await layer.group_add("room", name)
    await layer.group_send("room", {"type": "news"})
    received = [await asyncio.wait_for(layer.receive(name), 10) for name in names]
    ok("a message to a group", received == [{"type": "news"}] * 5)
    for _ in range(3):
        await layer.send("full", {"type": "x"})
    try:
        await layer.send("full", {"type": "x"})
        is_full = False
    except ChannelFull:
        is_full = True
    ok("a channel is full", is_full)
    await layer.flush()
    await layer.close_pools()
    channel = RedisPubSubChannelLayer(hosts=[URL])
    name = await channel.new_channel()
    await channel.group_add("room", name)
    await channel.group_send("room", {"type": "news"})
    ok("a message by pub/sub", await asyncio.wait_for(channel.receive(name), 10) == {"type": "news"})
    await channel.flush()


asyncio.run(main())
