import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import { UserCaches } from '../../src/runtime/user-caches.ts'
import { hostTask, MIB, run, scratch } from './support/tasks.ts'

/** A node whose caches may take 1 MiB. Scripts start in their cache. */
async function openNode(dataDir = scratch(), isolation: 'namespaces' | 'process' = 'namespaces') {
  const warn = vi.fn()
  const caches = await UserCaches.open(dataDir, { warn }, () => 4 / 1024)
  const executor = await createHostExecutor({ isolation, slots: 2, scratchDir: join(dataDir, 'host') })
  onTestFinished(async () => {
    await executor.close()
    await caches.close()
    expect(warn).not.toHaveBeenCalled()
  })
  const as = async (user: string | undefined, script: string) => {
    const task = hostTask(`set -e; cd "$USER_CACHE_DIR"; ${script}`, { limits: { wallMs: 120_000 } })
    return (await run(executor, user === undefined ? task : { ...task, ...caches.forTask(user, task) })).outcome
  }
  const files = async (user: string | undefined): Promise<string> => {
    const outcome = await as(user, 'ls')
    expect(outcome).toMatchObject({ ok: true })
    return outcome.logs.stdout.trim()
  }
  return { caches, as, files, dataDir }
}

const write = (name: string, kib: number): string => `head -c ${kib * 1024} /dev/urandom > ${name}`

it.each(['namespaces', 'process'] as const)('survives a restart, for its user only (%s)', async isolation => {
  const { as, dataDir } = await openNode(scratch(), isolation)
  await as('ann', write('model', 1))
  expect(await as(undefined, write('temporary', 1))).toMatchObject({ ok: true })
  const { files } = await openNode(dataDir, isolation)
  expect([await files('ann'), await files('bob'), await files(undefined)]).toEqual(['model', '', ''])
  rmSync(join(dataDir, 'containers', 'user-caches'), { recursive: true })
  expect(await files('ann')).toBe('')
})

it('evicts the least recently used cache', async () => {
  const { as, files, caches } = await openNode()
  for (const user of ['ann', 'bob', 'ann', 'cy']) expect(await as(user, write(user, 400))).toMatchObject({ ok: true })
  expect([await files('ann'), await files('bob'), await files('cy')]).toEqual(['ann', '', 'cy'])
  expect(caches.bytes / MIB).toBeCloseTo(800 / 1024, 1)
})

it('stops a task that exceeds the quota, and spares other users', async () => {
  const { as, files } = await openNode()
  await as('bob', write('small', 1))
  const outcome = await as('ann', `${write('a', 600)}; ln a b; sleep 100`)
  expect(outcome).toMatchObject({ failureClass: 'app', code: 'OUTPUT_EXCEEDED' })
  expect([await files('ann'), await files('bob')]).toEqual(['', 'small'])
})

it('lets a task retry when older content was in its way', async () => {
  const { as, files } = await openNode()
  await as('ann', write('old', 700))
  expect(await as('ann', write('new', 700))).toMatchObject({ failureClass: 'transport', code: 'DISK_FULL' })
  expect(await as('ann', write('new', 700))).toMatchObject({ ok: true })
  expect(await files('ann')).toBe('new')
})
