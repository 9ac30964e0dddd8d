// Some examples are driven by a Python script of the lab, which feeds an open job.
import { existsSync } from 'node:fs'
import { readFile, rename, rm, symlink } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import { runTool } from '../../runtime/images/recipes/programs.ts'
import { keyOf } from '../../runtime/images/recipes/recipe.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { PACKAGE_ROOT } from '../../util/program-files.ts'
import type { Frontend } from '../frontend.ts'

const SCRIPT = 'lab/main.py'

export const hasLabScript = (dir: string): boolean => existsSync(join(dir, SCRIPT))

/** Runs `lab/main.py APP OUT` with its requirements and this package's Python client. */
export async function runLabScript(
  frontend: Frontend,
  dataDir: string | undefined,
  { dir, out, signal }: { readonly dir: string; readonly out: string; readonly signal: AbortSignal }
): Promise<void> {
  const work = await createScratchDirectory(join(cacheDirectory(), 'examples', 'unfinished'))
  const python = async (args: readonly string[], env = {}, onLine?: (line: string) => void): Promise<string> => {
    const { code, stdout, tail } = await runTool('python3', args, { signal, cwd: work, env, onLine })
    if (code === 0) return stdout
    throw new NightshiftError('NS_E_APP_FAILED', `the example's script has failed: ${tail.split('\n').at(-1) ?? ''}`, {
      remedy: 'it needs python3 3.15 or newer with pip; running the example again continues it'
    })
  }
  try {
    const requirements = join(dir, 'lab/requirements.txt')
    const key = keyOf(await readFile(requirements, 'utf8'), await python(['-V']))
    const packages = join(cacheDirectory(), 'examples', `packages-${key}`)
    if (!existsSync(packages)) {
      frontend.say('fetching the packages of its script (first run only)')
      await python(['-m', 'pip', 'install', '--target', 'packages', '-r', requirements])
      // a concurrent run may have created it
      await rename(join(work, 'packages'), packages).catch(() => undefined)
    }
    // the client looks for a coordinator below NIGHTSHIFT_CLUSTER first, and uses the saved login last
    if (dataDir !== undefined) await symlink(resolve(dataDir), join(work, 'coordinator'))
    const env = { PYTHONPATH: `${join(PACKAGE_ROOT, 'python/src')}:${packages}`, NIGHTSHIFT_CLUSTER: work }
    await python(['-B', join(dir, SCRIPT), dir, resolve(out)], env, frontend.say)
  } finally {
    await rm(work, { recursive: true, force: true })
  }
}
