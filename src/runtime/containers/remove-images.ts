import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { removeDirectory } from '../../fs/remove-tree.ts'
import { CONTAINER_SCRATCH_DIR, UNPACKED_IMAGES_DIR } from './directories.ts'
import { EngineImageStore } from './engine-image-store.ts'
import { connectEngine, findSocket } from './engine.ts'

/** Deletes the images that a stopped node has cached, also in Docker or Podman. Tasks fetch them again as needed. */
export async function removeCachedImages(dataDir: string): Promise<void> {
  const scratchDir = join(dataDir, CONTAINER_SCRATCH_DIR)
  if (!existsSync(scratchDir)) return
  await removeDirectory(join(scratchDir, UNPACKED_IMAGES_DIR))
  const socket = findSocket()
  if (socket === undefined) return
  // The engine may be stopped, or closed to this user.
  const engine = await connectEngine(socket).catch(() => undefined)
  if (engine === undefined) return
  const store = new EngineImageStore(engine, scratchDir)
  for (const { key } of await store.list()) await store.remove(key)
}
