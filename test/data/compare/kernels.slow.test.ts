import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { expect, it } from 'vitest'
import { compareFiles } from '../../../src/data/compare/compare-files.ts'
import type { Manifest } from '../../../src/model/block.ts'
import type { CompareRules } from '../../../src/model/comparison.ts'
import { withProposedRules } from '../../../src/model/proposed-rules.ts'
import { machineVariants } from '../../../src/sdk/local/machine-variants.ts'
import { folder } from '../../support/folder.ts'
import { SOAK } from '../../support/full.ts'

/** Release 0.5 rejects these too: residuals are all noise, and "1234." is an integer. */
const REJECTED = /^residuals\.|^sums\..*\.4g\./
/** These forms print too few digits to tell the change from rounding. */
const COARSE = /\.(4g|6e|3f)\.txt$|^mixed\..*\.10g\./

it('accepts the rounding of other CPU kernels, and rejects one changed value', async () => {
  const variants = machineVariants({ platform: 'host', device_requirements: {} } as Manifest)
  const dirs: string[] = []
  for (const { env } of [{ env: {} }, ...variants]) {
    dirs.push(await folder())
    // this NumPy has OpenBLAS, which chooses its kernels at run time
    const PYTHONPATH = resolve('node_modules/.cache/nightshift/image-tools')
    execFileSync('/usr/bin/python3', ['-S', join(import.meta.dirname, 'kernels.py'), dirs.at(-1)!, SOAK ? '6' : '1'], {
      env: { ...env, PYTHONPATH, OPENBLAS_NUM_THREADS: '1' }
    })
  }
  const base = join(dirs[0]!, 'honest')
  const largestOf = async (dir: string, name: string, rules: CompareRules = {}) =>
    (await compareFiles([base, dir], [name], { rules })).largest
  let differing = 0
  for (const dir of dirs.slice(1)) {
    const [honest, changed] = [join(dir, 'honest'), join(dir, 'changed')]
    for (const name of readdirSync(honest)) {
      if (!readFileSync(join(base, name)).equals(readFileSync(join(honest, name)))) differing++
      const found = await largestOf(honest, name)
      if (!REJECTED.test(name)) expect(found).toEqual([])
      if (!name.startsWith('residuals') || found.length === 0) continue
      expect(found).toMatchObject([{ severity: 'near' }])
      expect(await largestOf(honest, name, withProposedRules({}, found))).toEqual([])
    }
    for (const name of readdirSync(changed).filter(it => !COARSE.test(it)))
      expect(await largestOf(changed, name), name).toHaveLength(1)
  }
  expect(differing).toBeGreaterThan(100)
})
