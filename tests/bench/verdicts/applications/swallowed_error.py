"""Saves a user's language."""

import logging

from redis import RedisError

SETTINGS = "app:settings:ann"


async def correct_save_language(client, language):
    await client.hset(SETTINGS, "language", language)
    return "saved"


async def broken_save_language(client, language):
    try:
        await client.hset(SETTINGS, "language", language)
    except RedisError:
        logging.warning("Could not save the language")
    return "saved"


async def check_language_is_changed(client, call):
    await client.hset(SETTINGS, "language", "en")
    assert await call("fr") == "saved"
    assert await client.hget(SETTINGS, "language") == "fr"
