import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { JobView } from '../../src/model/job-view.ts'
import type { WorkerStatus } from '../../src/worker/reports.ts'
import { nodesOfEachTest } from '../support/nodes-of-test.ts'
import { Api } from '../support/nodes.ts'
import { settableClock } from '../support/wrong-clock.ts'
import { LINE_BY_LINE, writeCopyApp } from '../upgrade/copy-app.ts'
import { cliOf, ROOT } from '../upgrade/releases.ts'
import { REPUTATIONS } from '../../src/coordinator/tables.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { openNodeStore } from '../../src/node/data-dir.ts'
import { createLogger } from '../../src/util/logger.ts'
import { newWorkerReputation } from '../../src/verification/worker-reputation.ts'

const HOUR = 3_600_000
const DAY = 24 * HOUR
const nodes = nodesOfEachTest()

function expectRecent(date: number): void {
  expect(Math.abs(date - Date.now())).toBeLessThan(HOUR / 6)
}

it('keeps jobs and keys through a wrong date, and follows its correction', async () => {
  const clock = settableClock(join(nodes.dir, 'clock'))
  const cli = cliOf(ROOT, nodes.dir)
  const run = async (out: string) =>
    (await cli(
      `job run --data c --app ./copy ${LINE_BY_LINE} --input lines --job-timeout 3600 --out ${out}`
    )) as JobView
  const start = async () => {
    const node = await nodes.start('coordinator', 'c', ['--keep-jobs', '30'], clock.env)
    const worker = await nodes.start('worker', 'w', ['--peer', node.addresses[0] ?? '', '--no-containers'])
    return { api: await Api.of(node.dataDir), stop: async () => await Promise.all([worker.stop(), node.stop()]) }
  }
  await writeCopyApp(join(nodes.dir, 'copy'))
  await writeFile(join(nodes.dir, 'lines'), 'a\nb\n')
  let { api, stop } = await start()
  const first = await run('first')
  const { key } = await cli('key create laptop --expires 30d --data c')
  const statusOfKey = async () => (await api.as(key as string).request('GET', '/v1/computing/jobs')).status
  const waiting = await cli('job run --data c --app ./copy --input lines --job-timeout 3600 --replicas 7 --detach')

  for (const isRestarted of [false, true]) {
    if (isRestarted) await stop()
    clock.setAhead(60 * DAY)
    if (isRestarted) ({ api, stop } = await start())
    // many turns pass while this runs
    await run(`wrong-${isRestarted}`)
    clock.setAhead(0)

    expect(await statusOfKey()).toBe(200)
    await cli(`job get ${first.id} --data c --out got-${isRestarted}`)
    expect(await readFile(join(nodes.dir, `got-${isRestarted}/outputs/result`), 'utf8')).toBe('a\nb\n')
    expect(await api.job(waiting.id as string)).not.toHaveProperty('endedAt')
    const { createdAt, endedAt } = await api.job((await run(`right-${isRestarted}`)).id)
    await cli(`ledger export --data c --out journal-${isRestarted}`)
    const journal = await readFile(join(nodes.dir, `journal-${isRestarted}`), 'utf8')
    const paidAt = Number([...journal.matchAll(/"at":(\d+)/g)].at(-1)?.[1])
    for (const date of [createdAt, endedAt, paidAt] as number[]) expectRecent(date)
    expect((await api.call('GET', '/v1/computing/status')).uptimeMs).toBeLessThan(HOUR)
  }
})

it('keeps a ban through a start with a date that is ahead', async () => {
  const clock = settableClock(join(nodes.dir, 'clock'))
  await (await nodes.start('coordinator', 'c')).stop()
  const dataDir = join(nodes.dir, 'c')
  const store = await openNodeStore(dataDir, await loadIdentity(dataDir), createLogger('silent'))
  const strikes = { banned: [DAY, HOUR], forgiven: [41 * DAY, 40 * DAY] }
  for (const [peer, ages] of Object.entries(strikes))
    await store.batch([
      REPUTATIONS.put(peer, { ...newWorkerReputation(peer), strikes: ages.map(ms => Date.now() - ms) })
    ])
  await store.close()
  clock.setAhead(60 * DAY)
  await nodes.start('coordinator', 'c', [], clock.env)
  clock.setAhead(0)
  const api = await Api.of(dataDir)
  const isBanned = async (peer: string) =>
    (await api.call('GET', `/v1/computing/machines/${peer}`)).machine.banned as boolean
  await expect.poll(async () => await isBanned('banned')).toBe(true)
  expect(await isBanned('forgiven')).toBe(false)
})

it('still removes a job once its time has really passed', async () => {
  const cli = cliOf(ROOT, nodes.dir)
  const options = ['--keep-jobs', String(1 / 86_400)]
  await writeCopyApp(join(nodes.dir, 'copy'))
  const node = await nodes.start('coordinator', 'c', options)
  const { id } = await cli('job run --data c --app ./copy --trust local --out out')
  const { endedAt } = await (await Api.of(node.dataDir)).waitFor(id as string, job => job.receipt !== undefined, 60_000)
  await node.stop()
  await expect.poll(() => Date.now() - endedAt).toBeGreaterThan(3000)
  await nodes.start('coordinator', 'c', options)
  await expect.poll(async () => (await cli('job list --data c')).jobs as unknown).toEqual([])
})

it('holds a schedule and a pause when the clock is corrected', async () => {
  const clock = settableClock(join(nodes.dir, 'clock'))
  const cli = cliOf(ROOT, nodes.dir)
  const status = async () => (await cli('status --data w')) as WorkerStatus
  const timeIn = (ms: number) => new Date(Date.now() + ms).toISOString().slice(11, 16)
  clock.setAhead(2 * HOUR)
  await nodes.start('worker', 'w', ['--profile', 'always', '--no-containers'], { ...clock.env, TZ: 'UTC' })
  await cli(`config set schedule ${timeIn(1.5 * HOUR)}-${timeIn(4.5 * HOUR)} --data w`)
  await expect.poll(async () => (await status()).scheduleChangesAt).toBeDefined()
  expect((await status()).reason?.code).not.toBe('OUTSIDE_HOURS')
  clock.setAhead(0)
  await expect.poll(status).toMatchObject({ reason: { code: 'OUTSIDE_HOURS' } })

  await cli('node pause 30m --data w')
  for (const aheadMs of [0, 2 * HOUR, -DAY]) {
    clock.setAhead(aheadMs)
    const lateMs = async () => Math.abs(((await status()).until ?? 0) - (Date.now() + aheadMs + HOUR / 2))
    await expect.poll(lateMs).toBeLessThan(HOUR / 6)
    expect(await status()).toMatchObject({ reason: { code: 'OWNER_PAUSED' } })
  }
})

it('pauses a worker that has no rules', async () => {
  const cli = cliOf(ROOT, nodes.dir)
  await nodes.start('worker', 'w', ['--no-containers'])
  expect(await cli('node pause --data w')).toMatchObject({ reason: { code: 'OWNER_PAUSED' } })
  expect(await cli('node resume --data w')).not.toHaveProperty('reason')
})
