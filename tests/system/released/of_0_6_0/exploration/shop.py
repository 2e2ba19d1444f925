"""An application with findings of the kinds that version 0.6.0 has added or renamed."""

import redis


def pay(client):
    client.decrby("balance", 5)


def log_in(client):
    client.hset("session:ann", "name", "Ann")
    client.expire("session:ann", 600)


def is_allowed(client):
    try:
        return not client.sismember("banned", "ann")
    except redis.RedisError:
        return False


def read_price(client):
    try:
        return int(client.get("price") or 3)
    except redis.ConnectionError as error:
        return error.message


def send_report(client):
    if client.set("lock:report", "1", nx=True):
        client.get("report")
        client.delete("lock:report")
