import { readdir, stat, truncate } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { storeDirs } from '../../../src/node/data-dir.ts'
import { openDurableStore } from '../../../src/storage/durable-store.ts'
import { checkDatabase } from '../../../src/storage/repair.ts'
import { nightshift } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'

const BATCHES = 20

async function dataFolder(): Promise<string> {
  const dir = await folder()
  const store = await openDurableStore({ ...storeDirs(dir), log: () => undefined })
  for (let i = 0; i < BATCHES; i++) await store.batch([{ key: `k${i}`, value: 'v' }])
  await store.close()
  return dir
}

it('ledger repair does not replace an intact database with a truncated mirror', async () => {
  const data = await dataFolder()
  const { dir, mirrorDir } = storeDirs(data)
  const file = join(mirrorDir, 'batches-000000000000000.ndjson')
  await truncate(file, Math.floor((await stat(file)).size / 2))
  expect((await nightshift('ledger', 'repair', '--yes', '--data', data)).code).toBe(0)
  expect(await checkDatabase(dir)).toEqual({ state: 'whole', batch: BATCHES })
})

it('ledger verify does not generate a missing identity key', async () => {
  const data = await dataFolder()
  expect((await nightshift('ledger', 'verify', '--data', data)).stderr).toContain('no identity.key')
  expect(await readdir(data)).not.toContain('identity.key')
})

it('ledger verify rejects --checkpoint for a data directory', async () => {
  const { stderr } = await nightshift('ledger', 'verify', '--data', await dataFolder(), '--checkpoint', 'known.json')
  expect(stderr).toContain('--checkpoint is for an exported journal')
})
