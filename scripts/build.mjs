// Bundles the program and its packages into dist/, split so that a command loads a dozen files instead of a thousand.
// The "dependencies" of package.json stay external.
import { spawnSync } from 'node:child_process'
import { chmod, copyFile, mkdir, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { isBuiltin } from 'node:module'
import { join, relative, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { rolldown } from 'rolldown'
import { writeCodeCache } from './build/code-cache.mjs'
import { buildDashboard } from './build/dashboard.mjs'
import { buildLabPage } from './build/lab-page.mjs'
import { writeNotices } from './build/notices.mjs'
import { buildTab } from './build/tab.mjs'

const root = fileURLToPath(new URL('..', import.meta.url))
const dist = join(root, 'dist')
/** Optional engine dependencies, installed on demand. */
const OPTIONAL = ['@duckdb/node-api', 'sharp']
const { dependencies } = JSON.parse(await readFile(join(root, 'package.json'), 'utf8'))
const outside = [...Object.keys(dependencies), ...OPTIONAL]

/** Packages for unused features: Docker over SSH, BuildKit, legacy encodings, temperature sensors. */
const UNUSED = [
  ...['ssh2', '@grpc/grpc-js', '@grpc/proto-loader', 'protobufjs'],
  ...['encoding', 'osx-temperature-sensor', 'macos-smc']
]

const PROGRAM = { 'cli/main': 'src/cli/main.ts', 'cli/code-cache': 'src/cli/code-cache.ts', index: 'src/index.ts' }
/** Loaded by cli/main. Built as CommonJS so that V8's code cache applies. */
const COMMANDS = { 'cli/program': 'src/cli/program.ts' }
/** Standalone bundles for sandboxes, child processes and benchmarks. They share no file with the program. */
const PROCESSES = {
  'blocks/params-process': 'src/data/blocks/params-process.ts',
  'engines/process/main': 'src/data/engines/process/main.ts',
  ...Object.fromEntries(
    ['languages', 'media', 'pictures', 'records', 'tables'].map(name => [
      `engines/programs/${name}`,
      `src/data/engines/programs/${name}.ts`
    ])
  ),
  'engines/programs/compare': 'src/data/compare/main.ts',
  'execution/runner/python-runner': 'src/runtime/runner/python-runner.ts',
  'execution/runner/wasm-runner': 'src/runtime/runner/wasm-runner.ts',
  'hardware/speed-process': 'src/runtime/hardware/speed-process.ts'
}

/** Static files served by nodes. */
const SERVED = /^(static|tab|lab-page|dashboard)[\\/]/

const builds = [PROGRAM, COMMANDS, ...Object.entries(PROCESSES).map(([name, file]) => ({ [name]: file }))]
const chunks = (await Promise.all(builds.map(build))).flat()
const codeCache = await writeCodeCache(dist, chunks)
const pageModules = await buildDashboard(root, dist)
await buildLabPage(root, dist)
const tabModules = await buildTab(root, dist)
await copyPages()
await copyFile(join(root, 'src/data/blocks/nightshift_warm.py'), join(dist, 'static/nightshift_warm.py'))
await copyFile(join(root, 'src/commands/python-env/probe.py'), join(dist, 'static/python-probe.py'))
await copyFile(join(root, 'src/runtime/images/recipes/conda-install.py'), join(dist, 'static/conda-install.py'))
await copyFile(join(root, 'src/commands/client/isolated/runner.sh'), join(dist, 'static/map-runner.sh'))
await copyFile(join(root, 'src/commands/runtime/observer/observer.pl'), join(dist, 'static/observer.pl'))
await writeFile(join(dist, 'static/commit'), currentCommit())
await copyFile(join(root, 'src/commands/client/xattrs.pl'), join(dist, 'static/xattrs.pl'))
await copyFile(join(root, 'src/commands/runtime/launcher.pl'), join(dist, 'static/launcher.pl'))
await copyFile(join(root, 'src/commands/runtime/fuse/relay.pl'), join(dist, 'static/fuse-relay.pl'))
await writeNotices(root, dist, [...chunks.flatMap(chunk => chunk.moduleIds), ...pageModules, ...tabModules])
await chmod(join(dist, 'cli/main.js'), 0o755)
await removeOld(
  new Set([
    'licenses.txt',
    'sbom.cdx.json',
    'index.d.ts',
    'dashboard.json',
    ...codeCache,
    ...chunks.flatMap(({ fileName }) => [fileName, `${fileName}.map`])
  ])
)

async function build(input) {
  const bundle = await rolldown({
    cwd: root,
    input,
    platform: 'node',
    moduleTypes: { '.py': 'text' },
    // ws would otherwise look for two optional native addons.
    transform: { define: { 'process.env.WS_NO_BUFFER_UTIL': 'true', 'process.env.WS_NO_UTF_8_VALIDATE': 'true' } },
    external: id => outside.some(name => id === name || id.startsWith(`${name}/`)),
    resolve: { alias: Object.fromEntries(UNUSED.map(name => [name, false])) }
  })
  const extension = input === COMMANDS ? 'cjs' : 'js'
  const { output } = await bundle.write({
    dir: dist,
    // A child process is started from a single source text.
    codeSplitting: input === PROGRAM || input === COMMANDS,
    ...(input === COMMANDS ? { format: 'cjs', strict: true, dynamicImportInCjs: false, comments: false } : {}),
    entryFileNames: `[name].${extension}`,
    chunkFileNames: `parts/[name]-[hash].${extension}`,
    sourcemap: true,
    sourcemapExcludeSources: true
  })
  await bundle.close()
  const chunks = output.filter(({ type }) => type === 'chunk')
  for (const chunk of chunks) checkRequired(chunk)
  return chunks
}

/**
 * Rejects unresolved requires: Node searches all parent directories, so in /tmp another user could plant the package.
 */
function checkRequired({ fileName, code }) {
  // Skip calls that libraries quote in their messages.
  const call = fileName.endsWith('.cjs')
    ? /(?<![\w.'`[])require\("(?!node:|\.)([^"]+)"\)/g
    : /\b__require\("(?!node:)([^"]+)"\)/g
  for (const [, name] of code.matchAll(call))
    if (!isBuiltin(name) && !(name in dependencies))
      throw new Error(`${fileName} looks for the package ${name}: install it, or add it to UNUSED`)
}

/** Empty outside a checkout of this project, such as in a source archive. */
function currentCommit() {
  const git = ['--git-dir', join(root, '.git'), 'rev-parse', '--short=8', 'HEAD']
  const { status, stdout } = spawnSync('git', git, { encoding: 'utf8' })
  return status === 0 ? stdout : ''
}

/** Copies Swagger UI, which the coordinator serves. */
async function copyPages() {
  const to = join(dist, 'static/docs')
  await mkdir(to, { recursive: true })
  for (const file of ['swagger-ui.css', 'swagger-ui-bundle.js', 'favicon-32x32.png'])
    await copyFile(join(root, 'node_modules/swagger-ui-dist', file), join(to, file))
}

/** Keeps files of earlier builds for a day, because running commands may still load them. */
async function removeOld(kept) {
  for (const entry of await readdir(dist, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name)
    if (!entry.isFile() || SERVED.test(relative(dist, path)) || kept.has(relative(dist, path).split(sep).join('/')))
      continue
    if (Date.now() - (await stat(path)).mtimeMs > 86_400_000) await rm(path)
  }
}
