import { spawn } from 'node:child_process'
import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { Store } from '../../src/model/services.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { collect } from '../support/bytes.ts'

let dir: string
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
})
afterEach(async () => {
  await rm(dir, { recursive: true })
})

const open = async (name = 'db'): Promise<Store> =>
  await openDurableStore({ dir: join(dir, name), mirrorDir: join(dir, 'mirror'), log: () => undefined })

async function withStore<T>(use: (store: Store) => Promise<T>): Promise<T> {
  const store = await open()
  try {
    return await use(store)
  } finally {
    await store.close()
  }
}

describe('a store', () => {
  it('keeps what a batch wrote, across a reopening', async () => {
    await withStore(async store => {
      await store.batch([
        { key: 'a', value: '1' },
        { key: 'b', value: 'zwei ✓' },
        { key: 'c', value: '3' }
      ])
      await store.batch([
        { key: 'a', value: undefined },
        { key: 'c', value: '4' }
      ])
    })
    await withStore(async store => {
      expect(await store.get('a')).toBeUndefined()
      expect(await store.get('b')).toBe('zwei ✓')
      expect(await store.get('c')).toBe('4')
    })
  })

  it('iterates half-open ranges in order, reversed and limited', async () => {
    await withStore(async store => {
      await store.batch(['x/1', 'x/2', 'x/3', 'y/1'].map(key => ({ key, value: key.toUpperCase() })))
      const keys = async (bounds: Parameters<Store['range']>[0]): Promise<string[]> =>
        (await collect(store.range(bounds))).map(([key]) => key)
      expect(await keys({ gte: 'x/', lt: 'x0' })).toEqual(['x/1', 'x/2', 'x/3'])
      expect(await keys({ gte: 'x/2', lt: 'x/3' })).toEqual(['x/2'])
      expect(await keys({ gte: 'x/', lt: 'x0', reverse: true, limit: 2 })).toEqual(['x/3', 'x/2'])
      expect(await collect(store.range({ gte: 'y', lt: 'z' }))).toEqual([['y/1', 'Y/1']])
    })
  })

  it('closes a range iterator on early exit', async () => {
    await withStore(async store => {
      await store.batch(Array.from({ length: 5000 }, (_, n) => ({ key: `k${n}`, value: 'v' })))
      let seen = 0
      for await (const _entry of store.range({ gte: 'k', lt: 'l' })) {
        if (++seen === 3) break
      }
      expect(seen).toBe(3)
    })
  })

  it('refuses a second opening in this process', async () => {
    await withStore(async () => {
      await expect(open()).rejects.toMatchObject({
        code: 'NS_E_DATA_LOCKED',
        message: expect.stringContaining('another node uses this data directory'),
        remedy: expect.stringContaining('--data')
      })
    })
  })

  it('rejects a directory locked by another process until that process dies', async () => {
    const script =
      'import { Level } from "level"; const db = new Level(process.argv[1]); ' +
      'await db.open(); console.log("open"); setInterval(() => {}, 1000)'
    const holder = spawn(process.execPath, ['--input-type=module', '-e', script, join(dir, 'db')], {
      stdio: ['ignore', 'pipe', 'inherit']
    })
    const ended = new Promise(resolve => holder.once('exit', resolve))
    await new Promise(resolve => holder.stdout.once('data', resolve))
    await expect(open()).rejects.toMatchObject({ code: 'NS_E_DATA_LOCKED' })
    holder.kill('SIGKILL')
    await ended
    await withStore(async store => {
      expect(await store.get('a')).toBeUndefined()
    })
  })

  it('reports corrupt files', async () => {
    await withStore(async store => {
      await store.batch([{ key: 'a', value: '1' }])
    })
    const manifest = (await readdir(join(dir, 'db'))).find(name => name.startsWith('MANIFEST'))
    await writeFile(join(dir, 'db', manifest ?? ''), 'not a manifest at all')
    await expect(open()).rejects.toMatchObject({ code: 'NS_E_DATA_CORRUPT', remedy: expect.any(String) })
  })

  it('reports a directory that cannot be created', async () => {
    await writeFile(join(dir, 'file'), '')
    await expect(open('file/db')).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
  })
})
