import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { type CrashRig, crashRig } from '../../support/crash.ts'
import { Api, type StartedNode } from '../../support/nodes.ts'

const CHUNKS = 4

describe('SIGTERM during a job', () => {
  let rig: CrashRig
  beforeEach(async () => {
    rig = await crashRig()
  })
  afterEach(async () => {
    await rig.close()
  })

  async function begin(
    slow: string
  ): Promise<{
    readonly coordinator: StartedNode
    readonly workers: readonly StartedNode[]
    readonly api: Api
    readonly id: string
    readonly dial: readonly string[]
  }> {
    const coordinator = await rig.start('coordinator', 'c')
    const dial = coordinator.addresses.flatMap(address => ['--peer', address])
    const workers = await Promise.all(
      ['w1', 'w2'].map(
        async name => await rig.start('worker', name, [...dial, '--slots', '1', '--faults', `{"slowMs":${slow}}`])
      )
    )
    const api = await Api.of(coordinator.dataDir)
    const id = (await rig.submit(api, CHUNKS)) ?? ''
    await api.waitFor(id, job => job.executions >= 2, 30_000)
    return { coordinator, workers, api, id, dial }
  }

  it('a worker drains, and others finish the job', async () => {
    const {
      workers: [w1],
      api,
      id,
      dial
    } = await begin('1500')
    await w1?.stop('SIGTERM')
    expect(w1?.process.exitCode).toBe(0)
    await rig.start('worker', 'w3', [...dial, '--slots', '1'])
    await rig.expectRight(api, id, CHUNKS)
  })

  it('a worker aborts its tasks on the second signal and restarts cleanly', async () => {
    const {
      workers: [w1],
      api,
      id,
      dial
    } = await begin('25000')
    const gone = once(w1?.process ?? expect.fail('no worker'), 'exit')
    const before = Date.now()
    w1?.process.kill('SIGTERM')
    await expect.poll(() => w1?.log() ?? '', { timeout: 10_000 }).toContain('once more to stop at once')
    w1?.process.kill('SIGTERM')
    await gone
    expect(w1?.process.exitCode).toBe(0)
    expect(Date.now() - before, 'it did not wait for its task').toBeLessThan(20_000)
    for (const name of ['w1', 'w3']) await rig.start('worker', name, [...dial, '--slots', '2'])
    await rig.expectRight(api, id, CHUNKS)
  })

  it('a worker exits at its announced drain timeout', async () => {
    const {
      workers: [w1],
      api,
      id,
      dial
    } = await begin('120000')
    // The lease shows in wallet.json once the worker has received it.
    const leased = async (): Promise<string | undefined> =>
      (
        JSON.parse(await readFile(join(w1?.dataDir ?? '', 'wallet.json'), 'utf8')) as {
          coordinators: { leased: string }[]
        }
      ).coordinators[0]?.leased
    await expect
      .poll(async () => await leased().catch(() => undefined), { timeout: 30_000 })
      .toMatch(/^0\.0*[1-9]|^[1-9]/)
    const before = Date.now()
    await w1?.stop('SIGTERM')
    const took = Date.now() - before
    expect(w1?.process.exitCode).toBe(0)
    const [, stated = '0'] = /for at most (\d+) s/.exec(w1?.log() ?? '') ?? []
    expect(Number(stated), 'it says how long').toBeGreaterThan(0)
    expect(took, 'it waited for its task').toBeGreaterThan((Number(stated) - 5) * 1000)
    expect(took, 'and not longer than it said').toBeLessThan((Number(stated) + 5) * 1000)
    for (const name of ['w1', 'w3']) await rig.start('worker', name, [...dial, '--slots', '2'])
    await rig.expectRight(api, id, CHUNKS)
  })

  it('a coordinator loses nothing, even when signalled twice', async () => {
    const { coordinator, id } = await begin('500')
    const gone = once(coordinator.process, 'exit')
    coordinator.process.kill('SIGTERM')
    coordinator.process.kill('SIGTERM')
    await gone
    expect(coordinator.process.signalCode).toBe(null)
    const again = await rig.start('coordinator', 'c')
    await rig.expectRight(await Api.of(again.dataDir), id, CHUNKS)
  })
})
