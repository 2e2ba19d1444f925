"""Moves an order from the open ones to the shipped ones."""

OPEN = "app:{orders}:open"
SHIPPED = "app:{orders}:shipped"


async def correct_ship(client, order):
    await client.smove(OPEN, SHIPPED, order)
    return "done"


async def broken_ship(client, order):
    if await client.sismember(OPEN, order):
        await client.srem(OPEN, order)
        await client.sadd(SHIPPED, order)
    return "done"


async def check_order_is_shipped(client, call):
    await client.sadd(OPEN, "books", "tea")
    assert await call("tea") == "done"
    assert await client.smembers(OPEN) == {"books"}
    assert await client.smembers(SHIPPED) == {"tea"}
