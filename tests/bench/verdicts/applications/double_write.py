"""Credits a payment to an account."""

BALANCE = "app:{ann}:balance"
PAYMENTS = "app:{ann}:payments"
CREDIT_ONCE = "if redis.call('SADD', KEYS[1], ARGV[1]) == 1 then redis.call('INCRBY', KEYS[2], ARGV[2]) end"


async def correct_credit(client, payment):
    await client.eval(CREDIT_ONCE, 2, PAYMENTS, BALANCE, payment, 30)
    return "credited"


async def broken_credit(client, payment):
    await client.incrby(BALANCE, 30)
    return "credited"


async def check_payment_is_credited(client, call):
    await client.set(BALANCE, 100)
    assert await call("payment-1") == "credited"
    assert await client.get(BALANCE) == "130"
