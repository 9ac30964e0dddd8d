import { createRequire } from 'node:module'

/**
 * Loads an example's ES module, which must not use top-level await. The CLI is bundled as CommonJS and run from a code
 * cache, where `import()` is unavailable.
 */
export function loadExampleScript(path: string): unknown {
  return createRequire(path)(path)
}
