// Builds the dashboard into dist/dashboard. Skipped when its sources are unchanged, because every test run builds.
import { createHash } from 'node:crypto'
import { mkdir, readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { promisify } from 'node:util'
import { brotliCompress, constants, gzip } from 'node:zlib'

/** Build inputs, excluding packages. */
const SOURCES = ['src/dashboard', 'src/model', 'package-lock.json', 'scripts/build/dashboard.mjs']

/**
 * Returns the package files bundled into the dashboard.
 * @param root the project directory
 * @param dist receives the dashboard and the hash of its sources
 */
export async function buildDashboard(root, dist) {
  const note = join(dist, 'dashboard.json')
  const hash = await hashOf(root)
  const last = await readFile(note, 'utf8').then(JSON.parse, () => undefined)
  if (last?.hash === hash) return last.packages.map(path => join(root, path))
  // Both packages are large, so they load lazily.
  const [{ build }, { default: react }] = await Promise.all([import('vite'), import('@vitejs/plugin-react')])
  const outDir = join(dist, 'dashboard.new')
  const { output } = await build({
    root: join(root, 'src/dashboard'),
    configFile: false,
    logLevel: 'warn',
    plugins: [react()],
    build: { outDir, emptyOutDir: true, modulePreload: { polyfill: false }, assetsInlineLimit: 0 }
  })
  const packages = [...new Set(output.flatMap(({ moduleIds = [] }) => moduleIds))].filter(id =>
    /^\/.*\/node_modules\//.test(id)
  )
  await compress(join(outDir, 'assets'))
  await replace(join(dist, 'dashboard'), outDir)
  await writeFile(note, JSON.stringify({ hash, packages: packages.map(path => relative(root, path)) }))
  return packages
}

async function hashOf(root) {
  const hash = createHash('sha256')
  for (const source of SOURCES) {
    const path = join(root, source)
    const files = await readdir(path, { recursive: true, withFileTypes: true }).catch(() => undefined)
    const names = files?.filter(file => file.isFile()).map(file => join(file.parentPath, file.name)) ?? [path]
    for (const name of names.sort()) hash.update(name.slice(root.length)).update(await readFile(name))
  }
  return hash.digest('hex')
}

/** Swaps in the new build under running nodes. Old assets stay for a day, because open tabs may still load them. */
async function replace(served, built) {
  const assets = join(served, 'assets')
  await mkdir(assets, { recursive: true })
  const fresh = new Set(await readdir(join(built, 'assets')))
  for (const name of fresh) await rename(join(built, 'assets', name), join(assets, name))
  await rename(join(built, 'index.html'), join(served, 'index.html'))
  await rm(built, { recursive: true })
  for (const name of await readdir(assets))
    if (!fresh.has(name) && Date.now() - (await stat(join(assets, name))).mtimeMs > 86_400_000)
      await rm(join(assets, name))
}

/** Precompresses the assets, since nodes do not compress them on the fly. */
async function compress(folder) {
  const best = { params: { [constants.BROTLI_PARAM_QUALITY]: 9 } }
  for (const name of await readdir(folder)) {
    const file = join(folder, name)
    const content = await readFile(file)
    if (content.length < 1024 || name.endsWith('.woff2')) continue
    await writeFile(`${file}.br`, await promisify(brotliCompress)(content, best))
    await writeFile(`${file}.gz`, await promisify(gzip)(content))
  }
}
