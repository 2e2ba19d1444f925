// Bee-Queue with a worker: retried and delayed jobs.
import Queue from 'bee-queue'
import { address, ok } from './checks.mjs'

const queue = new Queue('jobs', { redis: address, activateDelayedJobs: true })
const failed = new Set()
queue.process(async job => {
  if (job.data.fails && !failed.has(job.id)) {
    failed.add(job.id)
    throw new Error('not yet')
  }
  return job.data.number * 2
})
const result = job => new Promise((done, fail) => {
  job.on('succeeded', done)
  job.on('failed', fail)
})
const first = queue.createJob({ number: 21, fails: true }).retries(2)
const firstDone = result(first)
await first.save()
ok('a job that fails is retried', await firstDone === 42 && failed.size === 1)
const later = queue.createJob({ number: 4 }).delayUntil(Date.now() + 300)
const laterDone = result(later)
await later.save()
ok('a job runs later', await laterDone === 8)
const health = await queue.checkHealth()
ok('counts are right', health.succeeded === 2 && health.waiting === 0)
await queue.close()
process.exit(0)
