"""Opens a session that expires after an hour."""

SESSION = "app:session:"


async def correct_log_in(client, user):
    await client.set(SESSION + user, "active", ex=3600)
    return "welcome"


async def broken_log_in(client, user):
    await client.set(SESSION + user, "active")
    await client.expire(SESSION + user, 3600)
    return "welcome"


async def check_session_expires(client, call):
    assert await call("ann") == "welcome"
    assert await client.ttl(SESSION + "ann") > 0
