import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { describe, expect, it, vi } from 'vitest'
import { HASHER } from '../../support/hasher.ts'
import { Api, ended } from '../../support/nodes.ts'
import { nodesOfEachTest } from '../../support/nodes-of-test.ts'
import { compileWat, pushWasm } from '../../support/wasm.ts'

const run = promisify(execFile)
const MAIN = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))
const WAIT = { timeout: 20_000, interval: 50 }

describe('auctions with real workers', () => {
  const { start } = nodesOfEachTest()

  async function submit(api: Api, chunks: number, config: object): Promise<string> {
    const app = await pushWasm(api, 'hasher', await compileWat(HASHER))
    const input = await api.upload(new Uint8Array(chunks * 10))
    const { id } = (await api.submit({
      name: 'hashes',
      app,
      partitioner: 'bytes',
      assembler: 'concat',
      files: [{ path: 'input.bin', ...input }],
      params: { partitioner: { size: 10 }, app: {}, assembler: { output: 'hashes.bin' } },
      config: { replicas: 1, estimate: 0.05, ...config }
    })) as { id: string }
    return id
  }

  it('explain a loss to the worker through the API and the CLI', async () => {
    const coordinator = await start('coordinator', 'c')
    const peers = coordinator.addresses.flatMap(address => ['--peer', address])
    const api = await Api.of(coordinator.dataDir)
    await start('worker', 'cheap', [...peers, '--slots', '1'])
    const expensive = await start('worker', 'dear', [...peers, '--slots', '1', '--price-level', '2500'])
    await vi.waitFor(async () => {
      const { machines: views } = (await api.call('GET', '/v1/computing/machines')) as { machines: { slots: number }[] }
      expect(views.filter(({ slots }) => slots === 1)).toHaveLength(2)
    }, WAIT)
    const owner = await Api.of(expensive.dataDir)
    let id = ''
    // Retry: under load a bid may miss its round and lose for a different reason.
    await vi.waitFor(
      async () => {
        id = await submit(api, 1, {})
        await api.waitFor(id, ended, 60_000)
        const { auctions } = (await owner.call('GET', '/v1/owner/auctions')) as { auctions: object[] }
        expect(auctions[0]).toMatchObject({
          job: id,
          state: 'lost',
          lostOn: { term: 'price' },
          reason: { code: 'OUTSCORED' }
        })
      },
      { timeout: 120_000, interval: 500 }
    )
    const { stdout } = await run(process.execPath, [MAIN, 'node', 'auctions', '--data', expensive.dataDir])
    expect(stdout).toContain(id)
    expect(stdout).toMatch(/lost .*price, by \d/)
    const { stdout: json } = await run(process.execPath, [
      MAIN,
      'node',
      'auctions',
      '--data',
      expensive.dataDir,
      '--output',
      'json'
    ])
    expect((JSON.parse(json) as { auctions: object[] }).auctions[0]).toMatchObject({ job: id, state: 'lost' })
  })

  it('share a worker fairly between two coordinators, and reassign unused slots', async () => {
    const [one, two] = [await start('coordinator', 'c1'), await start('coordinator', 'c2')]
    const [first, second] = [await Api.of(one.dataDir), await Api.of(two.dataDir)]
    const worker = await start('worker', 'w', [
      ...[one, two].flatMap(({ addresses }) => addresses.flatMap(address => ['--peer', address])),
      '--slots',
      '2',
      '--faults',
      '{"slowMs":100}'
    ])
    const slots = async (api: Api): Promise<number> => {
      const { machines: views } = (await api.call('GET', '/v1/computing/machines')) as {
        machines: { peer: string; slots: number }[]
      }
      return views.find(({ peer }) => peer === worker.peerId)?.slots ?? 0
    }
    await vi.waitFor(async () => {
      expect([await slots(first), await slots(second)]).toEqual([2, 2])
    }, WAIT)
    const long = await submit(first, 900, {})
    await first.waitFor(long, job => job.chunks.done >= 20, 60_000)
    expect(await slots(first), 'alone, it is offered all').toBe(2)
    const short = await submit(second, 80, {})
    const doneOf = async (): Promise<number> => ((await first.job(long)) as { chunks: { done: number } }).chunks.done
    const begun = (await second.waitFor(short, job => job.chunks.done >= 10, 60_000)).chunks.done as number
    const before = await doneOf()
    await vi.waitFor(async () => {
      expect(await slots(first), 'with another, half').toBe(1)
    }, WAIT)
    const later = (await second.waitFor(short, job => job.chunks.done >= 60, 60_000)).chunks.done as number
    const ratio = ((await doneOf()) - before) / (later - begun)
    // Neither job starves the other.
    expect(ratio).toBeGreaterThan(0.5)
    expect(ratio).toBeLessThan(2)
    expect((await second.waitFor(short, ended, 60_000)).state).toBe('COMPLETED')
    await vi.waitFor(async () => {
      expect(await slots(first)).toBe(2)
    }, WAIT)
  })
})
