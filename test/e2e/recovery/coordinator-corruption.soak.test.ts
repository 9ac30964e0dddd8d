import { once } from 'node:events'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { nightshift } from '../../support/command.ts'
import { type CrashRig, crashRig } from '../../support/crash.ts'
import { damageLargest, DATABASE_FILES, filesIn } from '../../support/data-folder.ts'
import { Api, type StartedNode } from '../../support/nodes.ts'

const CHUNKS = 6
/** Fatal coordinator errors: description, crash point and expected log. */
const FATAL_ERRORS = [
  ['its ledger is found wrong', 'lease:decided:3:NS_E_LEDGER', /error NS_E_LEDGER/],
  ['its disk fails', 'commit:decided:2:NS_E_DISK', /error NS_E_DISK/]
] as const

describe('a coordinator with corrupt data', () => {
  let rig: CrashRig
  beforeEach(async () => {
    rig = await crashRig()
  })
  afterEach(async () => {
    await rig.close()
  })

  async function withWorkers(
    crash?: string
  ): Promise<{ readonly coordinator: StartedNode; readonly api: Api; readonly data: string }> {
    const coordinator = await rig.start('coordinator', 'c', [], crash)
    const dial = coordinator.addresses.flatMap(address => ['--peer', address])
    for (const name of ['w1', 'w2'])
      await rig.start('worker', name, [...dial, '--slots', '1', '--faults', '{"slowMs":300}'])
    return { coordinator, api: await Api.of(coordinator.dataDir), data: coordinator.dataDir }
  }

  it('refuses to start with a remedy, and resumes after repair', async () => {
    const { coordinator, api, data } = await withWorkers()
    const done = (await rig.submit(api, CHUNKS)) ?? ''
    await rig.expectRight(api, done, CHUNKS)
    await api.call('POST', '/v1/wallet/checkpoint')
    const open = (await rig.submit(api, CHUNKS)) ?? ''
    await api.waitFor(open, job => job.executions >= 2, 30_000)
    await api.call('POST', '/v1/wallet/checkpoint')
    await expect.poll(async () => await readdir(join(data, 'archive')), { timeout: 30_000 }).toHaveLength(1)
    await coordinator.stop('SIGKILL')
    await damageLargest(join(data, 'state'), DATABASE_FILES)

    const kept = async () => ({
      ...(await filesIn(join(data, 'mirror'))),
      ...(await filesIn(join(data, 'archive'))),
      ...(await filesIn(join(data, 'blobs')))
    })
    const before = await kept()
    await expect(rig.start('coordinator', 'c')).rejects.toThrow(
      /NS_E_DATA_CORRUPT[^]*the database .* is damaged[^]*ledger verify --data [^]*ledger repair --data /
    )
    expect(await nightshift('ledger', 'verify', '--data', data)).toMatchObject({
      code: 4,
      stdout: expect.stringMatching(/database: DAMAGED[^]*mirror: {3}intact/) as string
    })
    expect(await kept(), 'nothing was changed').toEqual(before)

    expect(await nightshift('ledger', 'repair', '--yes', '--data', data)).toMatchObject({
      code: 0,
      stderr: expect.stringMatching(/start the node again/) as string
    })
    expect((await nightshift('ledger', 'verify', '--data', data)).code).toBe(0)
    await rig.start('coordinator', 'c')
    const again = await Api.of(data)
    expect(await again.job(done)).toMatchObject({ state: 'COMPLETED', chunks: { done: CHUNKS } })
    await rig.expectRight(again, open, CHUNKS)
    for (const [chunk, times] of rig.runs()) expect(times, `${chunk} ran once`).toBe(1)
    expect((await nightshift('status', '--data', data)).code).toBe(0)
  })

  it.each(FATAL_ERRORS)('exits when %s, and resumes on restart', async (_, crash, expectedLog) => {
    const { coordinator, api } = await withWorkers(crash)
    const gone = once(coordinator.process, 'exit')
    const id = (await rig.submit(api, CHUNKS)) ?? ''
    expect(await gone).toEqual([1, null])
    expect(coordinator.log()).toMatch(expectedLog)
    const again = await rig.start('coordinator', 'c')
    await rig.expectRight(await Api.of(again.dataDir), id, CHUNKS)
  })

  it('reports that the mirror is corrupt too', async () => {
    const { coordinator, api, data } = await withWorkers()
    await rig.expectRight(api, (await rig.submit(api, CHUNKS)) ?? '', CHUNKS)
    await coordinator.stop('SIGKILL')
    await damageLargest(join(data, 'state'), DATABASE_FILES)
    await damageLargest(join(data, 'mirror'), /^batches/, 64)
    await expect(rig.start('coordinator', 'c')).rejects.toThrow(/NS_E_DATA_CORRUPT/)
    expect(await nightshift('ledger', 'verify', '--data', data)).toMatchObject({
      code: 4,
      stdout: expect.stringMatching(/database: DAMAGED[^]*mirror: {3}DAMAGED/) as string
    })
    expect((await nightshift('ledger', 'repair', '--yes', '--data', data)).stderr).toMatch(
      /NS_E_DATA_CORRUPT[^]*holds no intact snapshot[^]*from a backup/
    )
  })
})
