// The protocol of rounds.py, for the Node.js programs in this directory.
import { createInterface } from 'node:readline'
import Redis from 'ioredis'

const url = new URL(process.argv[2])
const address = { host: url.hostname, port: Number(url.port) }

export const clustered = process.argv[3] === 'cluster'
export const payload = { to: 'ada@example.org', template: 'receipt', items: [0, 1, 2].map(sku => ({ sku, price: 9.5 })) }

export function connect(options = {}) {
  return clustered ? new Redis.Cluster([address], { redisOptions: options }) : new Redis({ ...address, ...options })
}

export async function serveRounds(runRound) {
  for await (const line of createInterface({ input: process.stdin })) {
    await runRound(Number(line))
    console.log('done')
  }
  process.exit(0)
}
