// rate-limiter-flexible: one call at a time consumes a point of one of 200 users.
import assert from 'node:assert/strict'
import { RateLimiterRedis } from 'rate-limiter-flexible'
import { connect, serveRounds } from './rounds.mjs'

const USERS = 200
const limiter = new RateLimiterRedis({ storeClient: connect(), points: 1e6, duration: 3600 })
let calls = 0

await serveRounds(async count => {
  for (const end = calls + count; calls < end; calls++) {
    const { consumedPoints } = await limiter.consume(`user:${calls % USERS}`)
    assert.equal(consumedPoints, Math.floor(calls / USERS) + 1)
  }
})
