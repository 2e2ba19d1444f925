// ioredis: custom commands from defineCommand, including in pipelines and transactions.
import Redis from 'ioredis'
import { client, clustered, ok } from './checks.mjs'

const redis = client(Redis)
redis.defineCommand('addAndGet', {
  numberOfKeys: 1,
  lua: "redis.call('incrby', KEYS[1], ARGV[1]) return {KEYS[1], redis.call('get', KEYS[1]), tonumber(ARGV[1])}",
})
ok('a command of its own', (await redis.addAndGet('n', 5)).join() === 'n,5,5')
ok('again, by its hash', (await redis.addAndGet('n', 5))[1] === '10')
ok('texts of bytes', Buffer.isBuffer((await redis.addAndGetBuffer('n', 1))[1]))
const replies = await redis.pipeline().addAndGet('n', 1).get('n').exec()
ok('in a pipeline', replies[0][1][1] === '12' && replies[1][1] === '12')
const transaction = await redis.multi({ pipeline: true }).addAndGet('n', 1).get('n').exec()
ok('in a transaction', transaction[1][1] === '13')
if (!clustered) await redis.script('FLUSH')
ok('after its script was forgotten', (await redis.addAndGet('n', 1))[1] === '14')
redis.disconnect()
