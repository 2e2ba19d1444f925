// Helpers for the scripts in this directory. Usage: node script.mjs URL [cluster]
import assert from 'node:assert/strict'

export const url = new URL(process.argv[2])
export const clustered = process.argv[3] === 'cluster'
export const address = { host: url.hostname, port: Number(url.port) }

export function ok(name, holds = true) {
  assert.ok(holds, name)
  console.log('ok', name)
}

export function client(Redis, options = {}) {
  return clustered ? new Redis.Cluster([address], { redisOptions: options }) : new Redis({ ...address, ...options })
}

export const sleep = ms => new Promise(done => setTimeout(done, ms))
