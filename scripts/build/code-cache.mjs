// Writes V8's code cache for the bundles loaded at startup. See src/cli/code-cache.ts.
import { join, relative } from 'node:path'
import { pathToFileURL } from 'node:url'

const LOADED_AT_START = /\/src\/(cli|cluster|sdk|node|server)\//

/** @returns the files of the cache, relative to `dist` */
export async function writeCodeCache(dist, chunks) {
  const { CachedLoader } = await import(pathToFileURL(join(dist, 'cli/code-cache.js')).href)
  const loader = new CachedLoader(dist)
  for (const { fileName, moduleIds } of chunks)
    if (fileName.endsWith('.cjs') && moduleIds.some(id => LOADED_AT_START.test(id))) loader.load(join(dist, fileName))
  return loader.save().map(file => relative(dist, file))
}
