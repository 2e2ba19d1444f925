// BullMQ: a producer adds jobs one at a time while a worker completes them.
import assert from 'node:assert/strict'
import { Queue, Worker } from 'bullmq'
import { clustered, connect, payload, serveRounds } from './rounds.mjs'

const name = clustered ? '{mail}' : 'mail'
const queue = new Queue(name, { connection: connect() })
const worker = new Worker(name, async job => job.data.number * 2, { connection: connect({ maxRetriesPerRequest: null }) })
worker.on('error', assert.ifError)
worker.on('failed', (job, error) => assert.ifError(error))

await serveRounds(async count => {
  let remaining = count
  const completed = new Promise(resolve => {
    worker.removeAllListeners('completed').on('completed', (job, result) => {
      assert.equal(result, job.data.number * 2)
      if (--remaining === 0) resolve()
    })
  })
  for (let number = 0; number < count; number++) await queue.add('send', { ...payload, number })
  await completed
})
