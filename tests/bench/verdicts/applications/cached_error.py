"""Returns a product's label, which is cached for ten minutes."""

from redis import RedisError

PRICES = "app:prices"
LABEL = "app:label:"


async def correct_get_label(client, product):
    label = await client.get(LABEL + product)
    if label is None:
        price = await client.hget(PRICES, product)
        label = f"{price} EUR" if price else "not for sale"
        await client.set(LABEL + product, label, ex=600)
    return label


async def broken_get_label(client, product):
    label = await client.get(LABEL + product)
    if label is None:
        try:
            price = await client.hget(PRICES, product)
        except RedisError:
            price = None
        label = f"{price} EUR" if price else "not for sale"
        await client.set(LABEL + product, label, ex=600)
    return label


async def check_label_is_cached(client, call):
    await client.hset(PRICES, "tea", 4)
    assert await call("tea") == "4 EUR"
    assert await client.get(LABEL + "tea") == "4 EUR"
