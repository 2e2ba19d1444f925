// BullMQ with a worker: retried, delayed and prioritized jobs, and a parent that waits for its children.
import { createRequire } from 'node:module'
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq'
import { client, ok } from './checks.mjs'

const Redis = createRequire(import.meta.url)('ioredis')
const connection = () => client(Redis, { maxRetriesPerRequest: null })
const options = { prefix: process.env.BULLMQ_PREFIX ?? '{bull}' }

const queue = new Queue('jobs', { ...options, connection: connection() })
const events = new QueueEvents('jobs', { ...options, connection: connection() })
const flow = new FlowProducer({ ...options, connection: connection() })
await events.waitUntilReady()

const order = []
const worker = new Worker('jobs', async job => {
  order.push(job.data.name)
  if (job.data.fails > job.attemptsMade) throw new Error('not yet')
  const children = Object.values(await job.getChildrenValues())
  return job.data.number * 2 + children.reduce((sum, one) => sum + one, 0)
}, { ...options, connection: connection(), concurrency: 1 })

const done = async job => job.waitUntilFinished(events, 30000)
const retried = await queue.add('one', { number: 21, fails: 2 }, { attempts: 3, backoff: 50 })
ok('a job that fails twice is retried', await done(retried) === 42)
ok('a job runs later', await done(await queue.add('two', { number: 4 }, { delay: 300 })) === 8)
await queue.pause()
order.length = 0
const low = await queue.add('three', { number: 1, name: 'low' }, { priority: 10 })
const high = await queue.add('three', { number: 1, name: 'high' }, { priority: 1 })
await queue.resume()
await Promise.all([done(low), done(high)])
ok('jobs have a priority', order.join() === 'high,low')
const tree = await flow.add({
  name: 'parent', queueName: 'jobs', data: { number: 1 },
  children: [1, 2, 3].map(number => ({ name: 'child', queueName: 'jobs', data: { number } })),
})
ok('a parent waits for its children', await done(tree.job) === 14)
ok('counts are right', (await queue.getJobCounts('completed')).completed === 8)
await Promise.all([worker.close(), events.close(), queue.close(), flow.close()])
process.exit(0)
