"""An application with a bug for each form of entry in the file of accepted findings."""

import socket

import redis


class Counter:
    def count_twice(self, client):
        client.incr("café|visits")
        client.incr("café|visits")


def log_in(client):
    client.hset("session:ann", "name", "Ann")
    client.expire("session:ann", 600)


def order(client):
    with client.pipeline() as pipe:
        pipe.rpush("orders", "book")
        pipe.execute()


def reserve(client):
    return client.set("seat", "ann", nx=True)


def send(client, *args):
    return client.execute_command(*args)


def pay(client):
    send(client, "DECRBY", "balance", 5)


def read_price(client):
    return client.get("price") or 3


def compute_total(client):
    try:
        price = read_price(client)
    except redis.ConnectionError:
        price = None
    return price * 2


def remove_cart(cluster):
    with cluster.pipeline() as pipe:
        pipe.delete("cart:ann")
        if pipe.execute() != [1]:
            raise KeyError("ann")


def count_without_client(server, key):
    for _ in range(2):
        with socket.create_connection((server.host, server.port)) as connection:
            connection.sendall(b"INCR %b\r\n" % key)
            if connection.recv(100):
                return
