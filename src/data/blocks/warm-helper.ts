import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { posix } from 'node:path'
import type { Manifest } from '../../model/block.ts'
import type { FileRef } from '../../model/files.ts'
import { builtProgram } from '../../util/program-files.ts'

const NAME = 'nightshift_warm.py'

/** Editing this file changes the hash of every app that it is added to. */
export const WARM_HELPER_PATH = builtProgram(`static/${NAME}`)

/**
 * The module to add to a warm Python app that has no copy of its own. It travels in the bundle, so the app's
 * hash covers it.
 */
export async function warmHelperFor(manifest: Manifest, files: readonly FileRef[]): Promise<FileRef | undefined> {
  const path = posix.join(posix.dirname(manifest.entrypoint), NAME)
  const isPython = files.some(file => file.path.endsWith('.py'))
  // also with `"warm": false`, so that turning it off needs no change to the code
  if (manifest.platform_config.warm === undefined || !isPython || files.some(file => file.path === path))
    return undefined
  const content = await readFile(WARM_HELPER_PATH)
  return { path, size: content.length, sha256: createHash('sha256').update(content).digest('hex') }
}
