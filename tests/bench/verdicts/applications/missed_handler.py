"""Returns a page's title from the cache, or computes it if the cache is unavailable."""

import redis

TITLE = "app:title:"


async def correct_get_title(client, page):
    try:
        title = await client.get(TITLE + page)
    except redis.ConnectionError:
        title = None
    return title or page.title()


async def broken_get_title(client, page):
    try:
        title = await client.get(TITLE + page)
    except ConnectionError:
        title = None
    return title or page.title()


async def check_title_is_returned(client, call):
    await client.set(TITLE + "news", "News")
    assert await call("news") == "News"
