import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import { cacheDirectory } from '../../util/paths.ts'

/**
 * A directory for what a local test writes, which the caller removes. It is not inside `--out`: another user could swap
 * in one of this user's directories there and have it removed.
 */
export async function createTestScratch(): Promise<string> {
  return await createScratchDirectory(join(cacheDirectory(), 'tried')).catch(
    // In a container the user may have no home directory.
    async () => await mkdtemp(join(tmpdir(), 'nightshift-tried-'))
  )
}
