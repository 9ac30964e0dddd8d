import { readdir, rm, truncate } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Restored } from '../../src/node/backup/restore.ts'
import { nightshift } from '../support/command.ts'
import { type CrashRig, crashRig } from '../support/crash.ts'
import { Api } from '../support/nodes.ts'

let rig: CrashRig
let backup: string
let jobId: string
let key: { readonly id: string; readonly key: string }

async function json<T>(...args: readonly string[]): Promise<T> {
  const { stdout, stderr, code } = await nightshift(...args, '--output', 'json')
  expect(code, stderr).toBe(0)
  return JSON.parse(stdout) as T
}

async function errorOf(...args: readonly string[]): Promise<string | undefined> {
  const { stdout, stderr } = await nightshift(...args, '--output', 'json')
  return /NS_E_\w+/.exec(stdout + stderr)?.[0]
}

// Takes a backup in the middle of a job, revokes a key, and loses the machine.
beforeAll(async () => {
  rig = await crashRig()
  backup = join(rig.dir, 'saved')
  const coordinator = await rig.start('coordinator', 'original')
  const data = ['--data', coordinator.dataDir]
  key = await json('key', 'create', 'laptop', ...data)
  const api = await Api.of(coordinator.dataDir)
  jobId = (await rig.submit(api)) ?? ''
  const flags = ['--peer', coordinator.addresses[0] ?? '', '--slots', '1', '--faults', '{"slowMs":1000}']
  const workers = await Promise.all(['w0', 'w1'].map(async name => await rig.start('worker', name, flags)))
  await api.waitFor(jobId, job => job.chunks.done > 0, 180_000).catch(() => expect.fail(rig.tails()))
  // Stopped workers keep the job open however slow the backup is.
  for (const worker of workers) worker.process.kill('SIGSTOP')
  await json('backup', backup, ...data)
  expect(await api.job(jobId)).toMatchObject({ state: 'RUNNING' })
  expect(await readdir(join(coordinator.dataDir, 'snapshots'))).toEqual([])
  expect(await errorOf('backup', backup, ...data)).toBe('NS_E_USAGE')
  await json('key', 'revoke', key.id, ...data)
  await Promise.all([coordinator, ...workers].map(async node => await node.stop('SIGKILL')))
  await rm(coordinator.dataDir, { recursive: true })
})
afterAll(async () => await rig.close())

it('finishes the job after a restore, and names the key that works again', async () => {
  const restored = await json<Restored>('restore', backup, '--data', join(rig.dir, 'second'))
  expect(restored.valid.keys).toMatchObject([{ id: key.id, name: 'laptop' }])
  const coordinator = await rig.start('coordinator', 'second', ['--adopt-receipts'])
  const api = await Api.of(coordinator.dataDir)
  expect((await api.as(key.key).request('GET', '/v1/computing/status')).status).toBe(200)
  for (const name of ['w2', 'w3']) await rig.start('worker', name, ['--peer', coordinator.addresses[0] ?? ''])
  await rig.expectRight(api, jobId)
  expect(await errorOf('restore', backup, '--data', coordinator.dataDir)).toBe('NS_E_USAGE')
  await coordinator.stop()
})

it('revokes all keys on request', async () => {
  const { stdout } = await nightshift('restore', backup, '--revoke-keys', '--data', join(rig.dir, 'third'))
  expect(stdout).not.toContain(key.id)
  const api = await Api.of((await rig.start('coordinator', 'third')).dataDir)
  expect((await api.as(key.key).request('GET', '/v1/computing/status')).status).toBe(401)
})

it('refuses what is not a whole backup, and leaves nothing behind', async () => {
  const target = ['--data', join(rig.dir, 'fourth')]
  expect(await errorOf('restore', rig.dir, ...target)).toBe('NS_E_USAGE')
  for (const name of await readdir(join(backup, 'state')))
    if (/\.(log|ldb)$/.test(name)) await truncate(join(backup, 'state', name), 100)
  expect(await errorOf('restore', backup, ...target)).toBe('NS_E_DATA_CORRUPT')
  await rm(join(backup, 'identity.key'))
  expect(await errorOf('restore', backup, ...target)).toBe('NS_E_DATA_CORRUPT')
  expect((await readdir(rig.dir)).filter(name => name.startsWith('fourth'))).toEqual([])
})
