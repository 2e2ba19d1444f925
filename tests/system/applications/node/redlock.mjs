// redlock: mutual exclusion, extension and release.
import { createRequire } from 'node:module'
import Redis from 'ioredis'
import { client, ok } from './checks.mjs'

const { default: Redlock } = createRequire(import.meta.url)('redlock')
const redis = client(Redis)
const locks = new Redlock([redis], { retryCount: 0 })
let lock = await locks.acquire(['{jobs}:1', '{jobs}:2'], 5000)
ok('a lock is taken')
ok('by one', await locks.acquire(['{jobs}:2'], 5000).then(() => false, () => true))
lock = await lock.extend(9000)
ok('it is extended', await redis.pttl('{jobs}:1') > 5000)
await lock.release()
ok('it is released', await redis.exists('{jobs}:1') === 0)
ok('work is done under it', await locks.using(['{jobs}:1'], 5000, async () => 5) === 5)
redis.disconnect()
