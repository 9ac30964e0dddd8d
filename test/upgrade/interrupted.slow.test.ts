import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, statSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { storeDirs } from '../../src/node/data-dir.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { listMirrorFiles } from '../../src/storage/mirror-files.ts'
import { unpackFixture } from './fixture.ts'
import { exec, mainOf, ROOT } from './releases.ts'
import { readRecords, schemaViolations } from './stored-records.ts'

/** Migrates the directory `worker-1` as a node does, and exits. */
const MIGRATE = [mainOf(ROOT), 'receipt', 'export', '--data', 'worker-1', '--out', 'receipt.json']

/** A worker of format 1 with about 12 batches to migrate, made by repeating one of its records. */
async function largeWorker() {
  const { dir } = await unpackFixture('7e27023')
  const data = join(dir, 'worker-1')
  const store = await openDurableStore({ ...storeDirs(data), log: () => undefined })
  for await (const [, value] of store.range({ gte: 'work/', lt: 'work0', limit: 1 }))
    await store.batch(Array.from({ length: 12e6 / value.length }, (_, i) => ({ key: `work/other/${i}`, value })))
  await store.close()
  const before = await readRecords(join(data, 'state'))
  const expectMigrated = async (migrated: string): Promise<void> => {
    const after = await readRecords(join(migrated, 'state'))
    const backup = await readRecords(join(migrated, 'state.backup-format-1'))
    const keys = [...before.keys()]
    expect(schemaViolations(after)).toEqual([])
    expect(keys.filter(key => key.startsWith('work/') && after.get(`paid-${key}`) !== before.get(key))).toEqual([])
    expect(keys.filter(key => backup.get(key) !== before.get(key))).toEqual([])
  }
  return { dir, data, expectMigrated }
}

it('finishes a migration that was killed during the backup and again between batches', async () => {
  const { dir, data, expectMigrated } = await largeWorker()
  const mirror = (await listMirrorFiles(join(data, 'mirror'))).find(({ kind }) => kind === 'batches')?.path ?? ''
  const { size } = statSync(mirror)
  for (const isDue of [
    () => existsSync(join(data, 'state.backup-format-1.part')),
    () => statSync(mirror).size > size + 2e6
  ]) {
    const child = spawn(process.execPath, MIGRATE, { cwd: dir, stdio: 'ignore' })
    const watch = setInterval(() => isDue() && child.kill('SIGKILL'), 2)
    onTestFinished(() => void child.kill('SIGKILL'))
    const [, signal] = await once(child, 'exit').finally(() => clearInterval(watch))
    expect(signal).toBe('SIGKILL')
  }
  await exec(process.execPath, MIGRATE, { cwd: dir })
  await expectMigrated(data)
})

it('stops with an error on a full disk, and finishes once there is space', async () => {
  const { dir, expectMigrated } = await largeWorker()
  // 8 MiB free is too little for the backup; 26 MiB runs out among the batches
  const script = `
    mkdir disk; mount -t tmpfs -o size=200m,mode=700 tmpfs disk; cp -r worker-1 disk; cd disk
    for free in 8 26; do
      fallocate -l $(($(df -m --output=avail . | tail -1) - free))M filler
      "$@" 2>../error-$free || rm filler
    done
    "$@"; cp -r worker-1 ../migrated`
  await exec('unshare', ['--map-root-user', '--mount', 'sh', '-ec', script, '-', process.execPath, ...MIGRATE], {
    cwd: dir
  })
  for (const free of [8, 26]) expect(await readFile(join(dir, `error-${free}`), 'utf8')).toContain('NS_E_DISK')
  await expectMigrated(join(dir, 'migrated'))
})
