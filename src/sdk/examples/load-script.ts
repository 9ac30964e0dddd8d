import { createRequire } from 'node:module'
import { NightshiftError } from '../../model/errors.ts'

/**
 * Loads an example's ES module, which must not use top-level await. The CLI is bundled as CommonJS and run from a code
 * cache, where `import()` is unavailable.
 */
export function loadExampleScript(path: string): unknown {
  if (!process.features.require_module)
    throw new NightshiftError('NS_E_PLATFORM', `Node ${process.versions.node} cannot load an example's scripts`, {
      remedy: 'install Node 22.12 or newer'
    })
  return createRequire(path)(path)
}
