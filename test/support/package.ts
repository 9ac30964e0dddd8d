import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)
const cwd = join(import.meta.dirname, '../..')

/** Returns the npm package that scripts/release has built. In other runs, it packs the current build into `dir`. */
export async function packageFile(dir: string): Promise<string> {
  const released = process.env['NIGHTSHIFT_TEST_PACKAGE']
  if (released !== undefined) return released
  await run('node', ['scripts/build-when-changed.mjs', '--types'], { cwd })
  // Skip the prepack build, because other tests are using dist/.
  const { stdout } = await run('npm', ['pack', '--ignore-scripts', '--silent', '--pack-destination', dir], { cwd })
  return join(dir, stdout.trim())
}
