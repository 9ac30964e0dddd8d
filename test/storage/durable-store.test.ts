import { cp, mkdir, mkdtemp, open, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { Collection } from '../../src/kernel/collection.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { Mirror } from '../../src/storage/mirror.ts'
import { checkMirror } from '../../src/storage/mirror-files.ts'
import { repairFromMirror } from '../../src/storage/repair.ts'
import { DiskReserve } from '../../src/fs/disk-reserve.ts'
import { SeededRandom } from '../simulation/random.ts'
import { SOAK, TEST_SEED } from '../support/full.ts'
import { damage } from './damage.ts'

describe('a store with a mirror', () => {
  let dir: string
  const notes: string[] = []
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-durable-'))
    notes.length = 0
  })
  afterEach(async () => {
    await rm(dir, { recursive: true, force: true })
  })

  const openIt = async (snapshotBytes?: number, base = dir) =>
    await openDurableStore({
      dir: join(base, 'state'),
      mirrorDir: join(base, 'mirror'),
      log: message => {
        notes.push(message)
      },
      ...(snapshotBytes === undefined ? {} : { snapshotBytes })
    })
  const all = async (store: {
    range: (bounds: { gte: string; lt: string }) => AsyncIterable<readonly [string, string]>
  }): Promise<Record<string, string>> => {
    const found: Record<string, string> = {}
    for await (const [key, value] of store.range({ gte: 'a', lt: '~' })) found[key] = value
    return found
  }
  const fill = async (batches: number, snapshotBytes?: number, base = dir): Promise<Record<string, string>> => {
    const store = await openIt(snapshotBytes, base)
    for (let i = 0; i < batches; i++)
      await store.batch([
        { key: `k${i % 50}`, value: `value ${i} \u2028 äö` },
        { key: `n${i}`, value: String(i) },
        { key: `n${i - 20}`, value: undefined }
      ])
    const expected = await all(store)
    await store.close()
    return expected
  }

  it('persists values across a restart and hides internal keys', async () => {
    const expected = await fill(100)
    const store = await openIt()
    expect(await all(store)).toEqual(expected)
    expect(await store.get('k3')).toBe('value 53 \u2028 äö')
    expect(await store.get('missing')).toBeUndefined()
    await store.close()
    expect(notes).toEqual([])
  })

  it('stays usable after a serialization error', async () => {
    const store = await openIt()
    const circular: unknown[] = []
    circular.push(circular)
    await expect(store.batch([new Collection('a').put('b', circular)])).rejects.toThrow(/circular|call stack/)
    await store.batch([{ key: 'c', value: 'd' }])
    expect(await all(store)).toEqual({ c: 'd' })
    await store.close()
  })

  it('mirrors a large batch atomically over several lines', async () => {
    const value = 'x'.repeat(3 * 1024 ** 2)
    const store = await openIt()
    await store.batch([{ key: 'before', value: '1' }])
    await store.batch(['a', 'b', 'c', 'd'].map(key => ({ key, value })))
    await store.close()
    const file = join(dir, 'mirror', 'batches-000000000000000.ndjson')
    const lines = (await readFile(file, 'utf8')).split('\n')
    // Strings are limited to 512 MiB, and untrusted peers influence how much one turn writes.
    expect(Math.max(...lines.map(({ length }) => length))).toBeLessThan(3 * value.length)
    const keysAfterRepair = async (): Promise<readonly string[]> => {
      await repairFromMirror(join(dir, 'state'), join(dir, 'mirror'), () => undefined)
      const repaired = await openIt()
      return Object.keys(await all(repaired).finally(async () => await repaired.close()))
    }
    expect(await keysAfterRepair()).toEqual(['a', 'b', 'before', 'c', 'd'])
    await writeFile(file, `${lines.slice(0, -2).join('\n')}\n`)
    expect(await keysAfterRepair()).toEqual(['before'])
    await fill(3)
    expect(await checkMirror(join(dir, 'mirror'))).toMatchObject({ position: { n: 4 }, damages: [] })
  })

  it('mirrors long values with characters of any width, in batches and in snapshots', async () => {
    const values = {
      a: '😀'.repeat(400_000),
      bb: '😀'.repeat(400_000),
      c: '漢"\n'.repeat(200_000),
      d: '漢'.repeat(65_400)
    }
    for (const snapshotBytes of [Infinity, 1]) {
      const store = await openIt(snapshotBytes)
      await Promise.all(Object.entries(values).map(async ([key, value]) => await store.batch([{ key, value }])))
      await store.close()
      expect(await checkMirror(join(dir, 'mirror'))).toMatchObject({ damages: [] })
      await repairFromMirror(join(dir, 'state'), join(dir, 'mirror'), () => undefined)
      const repaired = await openIt()
      expect(await all(repaired).finally(async () => await repaired.close())).toEqual(values)
    }
  })

  it('orders concurrent batches and numbers them consecutively', async () => {
    const store = await openIt()
    await Promise.all(
      Array.from({ length: 500 }, async (_, i) => {
        await store.batch([{ key: 'last', value: String(i) }])
      })
    )
    expect(await store.get('last')).toBe('499')
    await store.close()
    expect(await checkMirror(join(dir, 'mirror'))).toMatchObject({ position: { n: 500 }, damages: [] })
  })

  it('takes snapshots during writes and keeps the last two', async () => {
    const expected = await fill(2000, 20_000)
    const files = (await readdir(join(dir, 'mirror'))).filter(name => name.startsWith('snapshot'))
    expect(files.length).toBe(2)
    const { damages, snapshots } = await checkMirror(join(dir, 'mirror'))
    expect({ damages, snapshots }).toEqual({ damages: [], snapshots: 2 })
    await rm(join(dir, 'state'), { recursive: true })
    await repairFromMirror(join(dir, 'state'), join(dir, 'mirror'), () => undefined)
    const store = await openIt()
    expect(await all(store)).toEqual(expected)
    await store.close()
  })

  it('skips a snapshot that would use the disk reserve', async () => {
    const [state, mirrorDir] = [join(dir, 'state'), join(dir, 'mirror')]
    await mkdir(mirrorDir)
    const store = await openDurableStore({
      dir: state,
      mirrorDir,
      log: message => {
        notes.push(message)
      },
      snapshotBytes: 1000,
      reserve: new DiskReserve(mirrorDir, Infinity)
    })
    for (let i = 0; i < 50; i++) await store.batch([{ key: `k${i}`, value: 'x'.repeat(200) }])
    await store.close()
    expect(notes.join()).toMatch(/a snapshot could not be taken.*no space is left/)
    const names = await readdir(mirrorDir)
    expect(names.filter(name => !name.startsWith('batches'))).toEqual(['snapshot-000000000000000.ndjson'])
    const again = await openIt()
    expect(Object.keys(await all(again))).toHaveLength(50)
    await again.close()
  })

  it("bounds the mirror's size", async () => {
    const store = await openIt(10_000)
    const snapshot = vi.spyOn(Mirror.prototype, 'snapshot')
    let most = 0
    for (let i = 0; i < 600; i++) {
      await store.batch([{ key: `k${i % 50}`, value: 'x'.repeat(200) }])
      if (i % 20 === 0)
        most = Math.max(
          most,
          (
            await Promise.all(
              (await readdir(join(dir, 'mirror'))).map(
                async name => (await stat(join(dir, 'mirror', name)).catch(() => ({ size: 0 }))).size
              )
            )
          ).reduce((sum, size) => sum + size, 0)
        )
      // Batches pile up for as long as a snapshot takes, which depends on the disk.
      await snapshot.mock.results.at(-1)?.value
    }
    await store.close()
    // Two snapshots of 50 values, plus the batches since the older one.
    expect(most).toBeGreaterThan(10_000)
    expect(most).toBeLessThan(3 * 11_000 + 2 * 20_000)
  })

  it("recovers the database's lost tail from the mirror", async () => {
    await fill(50)
    await cp(join(dir, 'state'), join(dir, 'older'), { recursive: true })
    const expected = await fill(80)
    await rm(join(dir, 'state'), { recursive: true })
    await cp(join(dir, 'older'), join(dir, 'state'), { recursive: true })
    const store = await openIt()
    expect(await all(store)).toEqual(expected)
    expect(notes.join()).toMatch(/80 batches were taken from the mirror/)
    await store.close()
  })

  it.each([
    ['was not written', (text: string) => text.slice(0, text.lastIndexOf('{"hash"', text.length - 3000))],
    ['was written as zeros', (text: string) => text.slice(0, -3000) + '\0'.repeat(3000)],
    ['lost its last newline', (text: string) => text.slice(0, -1)]
  ])('restores a mirror tail that %s before a power loss', async (_, lose) => {
    const expected = await fill(50)
    const file = (await readdir(join(dir, 'mirror'))).find(name => name.startsWith('batches')) ?? ''
    const path = join(dir, 'mirror', file)
    await writeFile(path, lose(await readFile(path, 'utf8')))
    const store = await openIt()
    expect(await all(store)).toEqual(expected)
    await store.batch([{ key: 'k1', value: 'after' }])
    await store.close()
    expect((await checkMirror(join(dir, 'mirror'))).damages).toEqual([])
    await rm(join(dir, 'state'), { recursive: true })
    await repairFromMirror(join(dir, 'state'), join(dir, 'mirror'), () => undefined)
    const repaired = await openIt()
    expect(await all(repaired)).toEqual({ ...expected, k1: 'after' })
    await repaired.close()
  })

  it('drops a torn last line of the mirror', async () => {
    const expected = await fill(50)
    const file = (await readdir(join(dir, 'mirror'))).find(name => name.startsWith('batches')) ?? ''
    const path = join(dir, 'mirror', file)
    await writeFile(path, `${await readFile(path, 'utf8')}{"hash":"0123`)
    const store = await openIt()
    expect(await all(store)).toEqual(expected)
    await store.batch([{ key: 'k1', value: 'after' }])
    await store.close()
    expect((await checkMirror(join(dir, 'mirror'))).damages).toEqual([])
  })

  it('rejects a corrupt database and suggests a repair', async () => {
    await fill(500)
    const log = (await readdir(join(dir, 'state'))).find(name => name.endsWith('.log')) ?? ''
    const path = join(dir, 'state', log)
    const { size } = await stat(path)
    const file = await open(path, 'r+')
    await file.write(Buffer.alloc(64), 0, 64, Math.floor(size / 2))
    await file.close()
    await expect(openIt()).rejects.toMatchObject({
      code: 'NS_E_DATA_CORRUPT',
      remedy: expect.stringMatching(/ledger repair/) as string
    })
  })

  it('rejects a database without CURRENT instead of recreating it', async () => {
    await fill(5)
    await rm(join(dir, 'state', 'CURRENT'))
    await rm(join(dir, 'mirror'), { recursive: true })
    const files = await readdir(join(dir, 'state'))
    await expect(openIt()).rejects.toMatchObject({ code: 'NS_E_DATA_CORRUPT' })
    expect(await readdir(join(dir, 'state'))).toEqual(files)
  })

  it.each(['write', 'datasync'] as const)(
    'rejects all writes after a failed mirror %s, without retrying, and recovers on reopen',
    async method => {
      const store = await openIt()
      await store.batch([{ key: 'before', value: '1' }])
      const probe = await open(process.execPath, 'r')
      const failing = vi
        .spyOn(Object.getPrototypeOf(probe) as { write: () => Promise<never>; datasync: () => Promise<never> }, method)
        .mockRejectedValueOnce(new Error('EIO: i/o error'))
      await probe.close()
      try {
        let refused: unknown
        await vi.waitUntil(async () => {
          await store.batch([{ key: 'meanwhile', value: '2' }]).catch((error: unknown) => {
            refused = error
          })
          return refused !== undefined
        })
        expect(refused).toMatchObject({
          code: 'NS_E_DISK',
          message: expect.stringMatching(/EIO/) as string,
          remedy: expect.stringMatching(/restart/) as string
        })
        const calls = failing.mock.calls.length
        await expect(store.batch([{ key: 'after', value: '3' }])).rejects.toMatchObject({ code: 'NS_E_DISK' })
        expect(failing).toHaveBeenCalledTimes(calls)
      } finally {
        failing.mockRestore()
      }
      await store.close()
      const again = await openIt()
      // The failed batch may or may not have persisted; later ones were never written.
      expect(await all(again)).toMatchObject({ before: '1' })
      expect(await again.get('after')).toBeUndefined()
      await again.batch([{ key: 'next', value: '4' }])
      await again.close()
      expect((await checkMirror(join(dir, 'mirror'))).damages).toEqual([])
    }
  )

  it('is not repaired while a node uses it', async () => {
    const store = await openIt()
    await store.batch([{ key: 'k', value: 'v' }])
    await expect(repairFromMirror(join(dir, 'state'), join(dir, 'mirror'), () => undefined)).rejects.toMatchObject({
      code: 'NS_E_DATA_LOCKED'
    })
    await store.close()
  })

  const MUTATIONS = SOAK ? 1000 : 8
  it(`detects or survives ${MUTATIONS} random corruptions without returning a wrong value`, async () => {
    const seed = TEST_SEED
    if (SOAK) console.log(`seed ${seed} (NIGHTSHIFT_SEED replays it)`)
    const seeded = new SeededRandom(seed)
    const random = (): number => seeded.fraction()
    const good = join(dir, 'good')
    const expected = await fill(400, 30_000, good)
    const tally = { harmless: 0, healed: 0, repaired: 0 }
    // a few corruptions can all be harmless
    const isCovered = () => tally.repaired + tally.healed > 0
    for (let i = 0; i < MUTATIONS || (!isCovered() && i < 10 * MUTATIONS); i++) {
      const work = join(dir, 'work')
      await rm(work, { recursive: true, force: true })
      await cp(good, work, { recursive: true })
      const what = await damage(work, ['state', 'mirror'], random)
      notes.length = 0
      const outcome = await openIt(undefined, work).then(
        store => ({ store }),
        (error: unknown) => ({ error: error as { code?: string } })
      )
      if ('error' in outcome) {
        expect(outcome.error.code, what).toMatch(/NS_E_DATA_CORRUPT|NS_E_CONFIG/)
        await repairFromMirror(join(work, 'state'), join(work, 'mirror'), message => {
          notes.push(message)
        })
        const store = await openIt(undefined, work)
        expect(await all(store), what).toEqual(expected)
        await store.close()
        tally.repaired++
      } else {
        expect(await all(outcome.store), what).toEqual(expected)
        await outcome.store.close()
        if (notes.length > 0) tally.healed++
        else tally.harmless++
      }
    }
    if (SOAK) console.log(JSON.stringify(tally))
    expect(isCovered()).toBe(true)
  }, 600_000)
})
