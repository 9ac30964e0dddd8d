import { createHash } from 'node:crypto'
import { mkdir, mkdtemp, readdir, readFile, rename, rm, stat } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import type { EnginePart, ProgramEngine } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { InputFile } from '../../model/task.ts'
import { ModelHub } from '../../runtime/images/recipes/model-hub.ts'
import { WITHOUT_COMPILE_CACHE } from '../../runtime/images/recipes/programs.ts'
import { enginePartsDirectory } from '../../util/paths.ts'
import { cachedProgramSource, PACKAGE_ROOT } from '../../util/program-files.ts'
import { runFile } from '../../util/run-file.ts'

interface PartContent extends Package {
  /** files to keep; by default the whole package and its dependencies */
  readonly files?: readonly string[]
  /** a pretrained model to download with it */
  readonly model?: { readonly name: string; readonly files: readonly string[] }
}

/** Optional engine dependencies ("parts"), pinned to the tested versions. */
export const ENGINE_PARTS: Readonly<Record<EnginePart, PartContent>> = {
  tables: { name: '@duckdb/node-api', version: '2.0.1-r.2' },
  images: { name: 'sharp', version: '0.35.6' },
  languages: {
    name: 'onnxruntime-web',
    version: '1.31.1',
    files: ['package.json', 'dist/ort.wasm.bundle.min.mjs', 'dist/ort-wasm-simd-threaded.wasm'],
    model: {
      name: 'Xenova/whisper-tiny@5332fcc35e32a33b86612b9a57a89be7906102b1',
      files: ['generation_config.json', 'onnx/encoder_model_quantized.onnx', 'onnx/decoder_model_merged_quantized.onnx']
    }
  }
}

const INSTALL_TIMEOUT_MS = 15 * 60_000

/**
 * Installs a part for this user, replacing an existing copy only after the download completes.
 * @throws NS_E_UNREACHABLE with the npm or model hub error
 */
export async function installPart(part: EnginePart, signal: AbortSignal): Promise<string> {
  const { name, version, files, model } = ENGINE_PARTS[part]
  const target = partDir(part)
  await mkdir(dirname(target), { recursive: true, mode: 0o700 })
  const fresh = await mkdtemp(`${target}.new-`)
  try {
    const options = ['--no-audit', '--no-fund', '--ignore-scripts', '--loglevel=error', '--save-exact']
    await runFile('npm', ['install', '--prefix', fresh, ...options, `${name}@${version}`], {
      signal,
      env: { ...process.env, ...WITHOUT_COMPILE_CACHE },
      timeout: INSTALL_TIMEOUT_MS
    })
    if (files !== undefined) await keepOnly(files, name, fresh)
    if (model !== undefined)
      await new ModelHub({ signal, report: () => undefined }).fetch(model.name, model.files, join(fresh, 'model'))
    await rm(target, { recursive: true, force: true })
    await rename(fresh, target)
    return target
  } catch (error) {
    signal.throwIfAborted()
    if (error instanceof NightshiftError) throw error
    const { stderr = '' } = error as { stderr?: string }
    throw new NightshiftError(
      'NS_E_UNREACHABLE',
      `npm could not install ${name}: ${stderr.trim() || errorMessage(error)}`,
      { remedy: 'check that npm is installed and reaches its registry, then try again' }
    )
  } finally {
    await rm(fresh, { recursive: true, force: true })
  }
}

/** Prunes the unused builds of a browser package. */
async function keepOnly(files: readonly string[], name: string, dir: string): Promise<void> {
  const [all, kept] = [join(dir, 'node_modules'), join(dir, 'kept')]
  for (const file of files) {
    await mkdir(dirname(join(kept, name, file)), { recursive: true })
    await rename(join(all, name, file), join(kept, name, file))
  }
  await rm(all, { recursive: true })
  await rename(kept, all)
}

function partDir(part: EnginePart): string {
  return join(enginePartsDirectory(), part)
}

export async function isPartInstalled(part: EnginePart): Promise<boolean> {
  return (await packagesOf(part)) !== undefined
}

/** Finds a part's node_modules, in the user's directory or a development checkout. */
async function packagesOf(part: EnginePart): Promise<string | undefined> {
  const { name } = ENGINE_PARTS[part]
  for (const dir of [partDir(part), PACKAGE_ROOT]) {
    const packages = join(dir, 'node_modules')
    if ((await stat(join(packages, name, 'package.json')).catch(() => undefined)) !== undefined) return packages
  }
  return undefined
}

/** @throws NS_E_PLATFORM with the install command if the engine's part is missing */
export async function checkPart({ name, program: { part } }: Pick<ProgramEngine, 'name' | 'program'>): Promise<void> {
  if (part === undefined || (await packagesOf(part)) !== undefined) return
  throw new NightshiftError('NS_E_PLATFORM', `the engine ${name} needs the part "${part}", which is not installed`, {
    remedy: `install it where the coordinator runs: nightshift engine install ${part}`
  })
}

/** Loads a part in-process, installing it if needed. Only for the user's own data. */
export async function loadPart(part: EnginePart, signal: AbortSignal): Promise<unknown> {
  const packages = (await packagesOf(part)) ?? join(await installPart(part, signal), 'node_modules')
  return createRequire(join(packages, 'index.js'))(ENGINE_PARTS[part].name)
}

export function programOfEngine(engine: Pick<ProgramEngine, 'name' | 'program'>): string {
  return `engines/programs/${engine.program.name}.js`
}

/** An engine's program and dependencies, with a cache key. */
export async function programBundle(
  engine: Pick<ProgramEngine, 'name' | 'program'>
): Promise<{ files: readonly InputFile[]; key: string }> {
  await checkPart(engine)
  const { part } = engine.program
  const bytes = cachedProgramSource(programOfEngine(engine))
  const files: InputFile[] = [
    { path: PROGRAM_ENTRY, size: bytes.length, content: bytes },
    // Unsandboxed, a package.json that another user planted in /tmp could hijack module resolution.
    { path: 'package.json', size: 2, content: Buffer.from('{}') }
  ]
  const hash = createHash('sha256').update(bytes)
  const packages = part === undefined ? undefined : await packagesOf(part)
  if (part !== undefined && packages !== undefined) {
    const { name: first, model } = ENGINE_PARTS[part]
    for (const needed of await neededPackages(packages, first)) {
      hash.update(`${needed.name}@${needed.version}\n`)
      files.push(...(await filesBelow(join(packages, needed.name), `node_modules/${needed.name}`)))
    }
    if (model !== undefined) {
      hash.update(model.name)
      files.push(...(await filesBelow(join(packages, '../model'), 'model')))
    }
  }
  return { files, key: hash.digest('hex') }
}

export const PROGRAM_ENTRY = 'engine.mjs'

interface Package {
  readonly name: string
  readonly version: string
}

/** A package and its installed transitive dependencies. Missing ones are for other platforms. */
async function neededPackages(packages: string, first: string): Promise<readonly Package[]> {
  const found = new Map<string, Package>()
  const names = [first]
  for (let name = names.pop(); name !== undefined; name = names.pop()) {
    if (found.has(name)) continue
    const text = await readFile(join(packages, name, 'package.json'), 'utf8').catch(() => undefined)
    if (text === undefined) continue
    const { version, dependencies, optionalDependencies } = JSON.parse(text) as {
      version: string
      dependencies?: object
      optionalDependencies?: object
    }
    found.set(name, { name, version })
    names.push(...Object.keys({ ...dependencies, ...optionalDependencies }))
  }
  return [...found.values()].sort((a, b) => (a.name < b.name ? -1 : 1))
}

/** Files not needed at run time. */
const NON_RUNTIME_FILES = /\.(d\.ts|d\.cts|d\.mts|map|md)$/

async function filesBelow(dir: string, target: string): Promise<readonly InputFile[]> {
  const entries = await readdir(dir, { recursive: true, withFileTypes: true })
  const paths = entries
    .filter(entry => entry.isFile() && !NON_RUNTIME_FILES.test(entry.name))
    .map(entry => join(entry.parentPath, entry.name))
  return await Promise.all(paths.map(async path => await inputFile(path, `${target}/${path.slice(dir.length + 1)}`)))
}

async function inputFile(hostPath: string, path: string): Promise<InputFile> {
  return { path, size: (await stat(hostPath)).size, content: { hostPath } }
}
