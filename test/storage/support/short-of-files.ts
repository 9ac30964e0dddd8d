// Writes with all file descriptors exhausted, and frees them once the store logs that it is waiting.
import { createHash, randomBytes } from 'node:crypto'
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { openBlobStore } from '../../../src/storage/blob-store.ts'
import { Database } from '../../../src/storage/database.ts'
import { openDurableStore } from '../../../src/storage/durable-store.ts'
import { type Compactable, openLevel } from '../../../src/storage/leveldb.ts'

const [what = '', dir = ''] = process.argv.slice(2)
const values = Array.from({ length: 512 }, () => randomBytes(8 * 1024).toString('hex'))
const keyOf = (value: string): string => createHash('sha256').update(value).digest('hex')
const taken: number[] = []
let hasWaited = false

function log(message: string): void {
  console.log(message)
  hasWaited ||= message.includes('wait')
  if (hasWaited) for (const file of taken.splice(0)) closeSync(file)
}

function takeAllFiles(): void {
  try {
    for (;;) taken.push(openSync('/dev/null', 'r'))
  } catch {
    // No descriptors are left.
  }
}

async function open() {
  if (what === 'blobs') {
    const blobs = await openBlobStore(dir, { log })
    return {
      put: async (value: string) => await blobs.put(Buffer.from(value)),
      has: async (value: string) => await blobs.has(keyOf(value)),
      close: async () => await blobs.close()
    }
  }
  if (what === 'compacted database') {
    const level = await openLevel(dir)
    const database = new Database(level, { log })
    return {
      put: async (value: string) => await database.write(async it => await it.put(keyOf(value), value)),
      has: async (value: string) => await level.has(keyOf(value)),
      compact: async () => await (level as unknown as Compactable).compactRange('', 'g'),
      close: async () => await database.close()
    }
  }
  const folders = { dir: join(dir, 'state'), mirrorDir: join(dir, 'mirror') }
  const store = await openDurableStore({ ...folders, log, snapshotBytes: what === 'mirror' ? 3e6 : Infinity })
  return {
    put: async (value: string) => await store.batch([{ key: keyOf(value), value }]),
    has: async (value: string) => (await store.get(keyOf(value))) === value,
    close: async () => await store.close()
  }
}

// Reopening flushes this to a table, so there is something to compact.
const before = await open()
await before.put('first')
await before.close()
const during = await open()
// The first log line opens descriptors.
console.log('begins')
for (const value of values) {
  // Repeat each time, since LevelDB closes some of its own.
  if (!hasWaited) takeAllFiles()
  // After a compaction error, LevelDB rejects writes until reopened.
  if (!hasWaited) await during.compact?.()
  await during.put(value)
}
await during.close()
const after = await open()
console.log(`lost: ${(await Promise.all(values.map(after.has))).filter(isThere => !isThere).length}`)
await after.close()
