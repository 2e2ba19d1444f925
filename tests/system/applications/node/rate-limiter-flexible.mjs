// rate-limiter-flexible: reaching a limit, and blocking a key.
import Redis from 'ioredis'
import { RateLimiterRedis } from 'rate-limiter-flexible'
import { client, ok } from './checks.mjs'

const redis = client(Redis)
const limiter = new RateLimiterRedis({ storeClient: redis, points: 3, duration: 60, keyPrefix: 'limit' })
const answers = []
for (let number = 0; number < 5; number++) {
  answers.push(await limiter.consume('user').then(() => 'yes', () => 'no'))
}
ok('a limit is reached', answers.join() === 'yes,yes,yes,no,no')
ok('remaining points are reported', (await limiter.get('user')).remainingPoints === 0)
await limiter.reward('user', 3)
ok('points are given back', await limiter.consume('user').then(() => true))
await limiter.delete('user')
ok('it is forgotten', await limiter.get('user') === null)
redis.disconnect()
