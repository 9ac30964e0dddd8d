import { spawn } from 'node:child_process'
import { createHash, type Hash } from 'node:crypto'
import { once } from 'node:events'
import { createReadStream, createWriteStream } from 'node:fs'
import { mkdir, readFile, rename, rm, stat, symlink, utimes, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type Readable, Transform } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import { NightshiftError } from '../../../model/errors.ts'
import { type Image, imageArchitecture, imageBytes, type ImagePart } from '../../../model/machine.ts'
import { createScratchDirectory } from '../../../fs/scratch-directory.ts'
import { archiveWithModels, MODELS_DIR } from '../models-layer.ts'
import { formatReference, parseReference } from '../references.ts'
import { CONDA_LAYOUT_VERSION, installCondaPython, openCondaPython, placeCondaPython } from './conda-python.ts'
import { Apt, type BuildControl } from './debian.ts'
import { INSTALL_VERSION, installDebian } from './debian-install.ts'
import { dirState, type ImageModels, modelContent, MODEL_VARIABLES, placeModel } from './models.ts'
import { installNpm } from './npm.ts'
import { placePackageFiles } from './package-files.ts'
import { runOrThrow } from './programs.ts'
import { BuildPython } from './python.ts'
import { choosePython, type PythonChoice } from './python-version.ts'
import { keyOf, type PackageFile, type Recipe } from './recipe.ts'
import { finishRoot, ROOT_LAYOUT_VERSION } from './root-filesystem.ts'
import { ignoreCodes } from '../../../util/fallible.ts'
import { ASSETS_DIR, IMAGE_MODELS_SLOT } from '../../../model/asset.ts'
import { fileId } from '../../../storage/pieces/listing.ts'
import { hubKeyOf, ModelCache } from './model-cache.ts'
import { pruneBuildCache } from './prune-cache.ts'

interface BuilderOptions extends BuildControl {
  /** disposable cache, shared by all of a user's commands */
  readonly cacheDir: string
}

export interface BuiltImage {
  /** hex digest of the config, which identifies the image */
  readonly id: string
  /** compressed size */
  readonly bytes: number
  /** the image in the form of `docker save`; with `withModels` it runs anywhere, but has another id */
  readonly archive: (name: string, signal: AbortSignal, withModels?: boolean) => AsyncIterable<Uint8Array>
  readonly models?: ImageModels | undefined
}

interface Layer extends ImagePart {
  /** digest of the uncompressed layer */
  readonly diffId: string
}

/** A build step that produces one layer. */
interface Step {
  /** cache key over all its inputs */
  readonly key: string
  /** fills the empty directory `root`, or returns the path of a tar with the layer */
  readonly make: (root: string) => Promise<string | void>
  /** what it puts into /models goes to the cache of models, under the same key */
  readonly makesModels?: boolean
}

const MODELS_ASSET_DIR = `${ASSETS_DIR}/${IMAGE_MODELS_SLOT}`
const SHELL = ['busybox-static']
/** The shared libraries that binary wheels expect. */
const WHEEL_LIBRARIES = ['libstdc++6', 'libgomp1']
const PYTHON = ['python3', ...WHEEL_LIBRARIES]
/** Beside another Python: wheels and the standard library also rely on what Debian's depends on. */
const PYTHON_SUPPORT = [...WHEEL_LIBRARIES, 'zlib1g', 'libexpat1', 'media-types', 'netbase']
const PIP = ['python3-pip', 'python3-setuptools', 'python3-wheel']
/**
 * Requirements that reference local files are cached per directory. Otherwise an untrusted recipe could obtain the
 * user's cached packages without approval.
 */
const REFERENCES_LOCAL_FILES = /^[ \t]*(-[rcf]|--(requirem|con|find))/m

/**
 * Builds container images from packages, without a container engine or root. Each part of a recipe becomes a layer,
 * cached by the hash of its inputs and shared between images.
 */
export class ImageBuilder {
  readonly #options: BuilderOptions
  readonly #dir: string
  readonly #apt: Apt
  readonly #models: ModelCache

  constructor(options: BuilderOptions) {
    this.#options = options
    this.#dir = join(options.cacheDir, 'images')
    this.#apt = new Apt(options)
    this.#models = new ModelCache(this.#dir, options)
  }

  /**
   * Builds a recipe, reusing cached layers.
   * @param beforeMaking called on a cache miss, which a changed model file can cause even after `isBuilt`
   * @throws NS_E_IMAGE
   */
  async build(recipe: Recipe, beforeMaking?: () => Promise<void>): Promise<BuiltImage> {
    const steps = await this.#steps(recipe)
    if (!(await this.#areCached(recipe, steps))) await beforeMaking?.()
    const layers: (Layer & { readonly key: string })[] = []
    for (const step of steps) layers.push({ key: step.key, ...(await this.#layer(step)) })
    const models = await this.#modelsOf(recipe, steps)
    await pruneBuildCache(this.#dir, async key => (await this.#models.find(key))?.revision !== undefined)
    const path = 'PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin'
    const settings = { Env: recipe.models.length === 0 ? [path] : [path, ...MODEL_VARIABLES] }
    const rootfs = { type: 'layers', diff_ids: layers.map(layer => `sha256:${layer.diffId}`) }
    const architecture = imageArchitecture()
    const config = Buffer.from(JSON.stringify({ architecture, os: 'linux', config: settings, rootfs }))
    const id = createHash('sha256').update(config).digest('hex')
    const image: Image = {
      reference: '',
      config: { sha256: id, size: config.length },
      layers: layers.map(({ sha256, size }) => ({ sha256, size })),
      architecture
    }
    return {
      id,
      bytes: imageBytes(image),
      models,
      archive: (name, signal, withModels = false) =>
        archiveWithModels(
          image,
          formatReference(parseReference(name)),
          { config, layer: (_, i) => createReadStream(this.#archiveOf(layers[i]?.key ?? '')), signal },
          withModels ? models?.files.map(file => ({ ...file, id: fileId(file) })) : undefined
        )
    }
  }

  async #modelsOf({ models, script, dir }: Recipe, steps: readonly Step[]): Promise<ImageModels | undefined> {
    if (models.length === 0) return undefined
    // A script may replace a model, so the original is no part of the image.
    const parts = await Array.fromAsync(script === undefined ? models : [], async model => {
      return await modelContent(model, dir, { ...this.#options, cache: this.#models })
    })
    const key = steps.find(({ makesModels }) => makesModels === true)?.key
    const made = key === undefined ? [] : ((await this.#models.find(key))?.files ?? [])
    const files = [...new Map([...parts.flatMap(part => part.files), ...made].map(it => [it.path, it])).values()]
    // a worker would find other content at the origin
    const origins = parts
      .flatMap(part => part.origins)
      .filter(({ prefix }) => !made.some(it => it.path.startsWith(prefix)))
    return files.length === 0 ? undefined : { files, origins }
  }

  /** Whether every layer and every model from a hub is cached. */
  async isBuilt(recipe: Recipe): Promise<boolean> {
    return await this.#areCached(recipe, await this.#steps(recipe))
  }

  async #areCached({ models, script }: Recipe, steps: readonly Step[]): Promise<boolean> {
    for (const step of steps) if ((await this.#cachedLayer(step)) === undefined) return false
    for (const model of script === undefined ? models : [])
      if (model.folder === undefined && (await this.#models.find(hubKeyOf(model))) === undefined) return false
    return true
  }

  /** Extracts files from packages into a directory. */
  async placeFiles(files: readonly PackageFile[], target: string, choice?: PythonChoice): Promise<void> {
    const sources = { ...this.#options, apt: this.#apt, python: async () => await this.#ownPython(choice) }
    await this.#withWorkDir(async work => await placePackageFiles(files, target, work, sources))
  }

  async #steps(recipe: Recipe): Promise<readonly Step[]> {
    const { python, npm, files, models, script, texts, dir } = recipe
    const system = await systemName()
    const usesPython = hasPython(recipe) || script !== undefined
    const choice = usesPython ? await choosePython(recipe, this.#options.signal) : undefined
    const conda = choice?.version === undefined ? [] : [CONDA_LAYOUT_VERSION, choice.version]
    const steps = [this.#debianStep(recipe, system, choice)]
    // Below Debian's layer, so that a Python which Debian's programs depend on keeps /usr/bin/python3.
    if (hasPython(recipe) && choice?.version !== undefined)
      steps.unshift({
        key: keyOf('conda-python', system, ...conda),
        make: async root => await placeCondaPython(choice, await this.#condaPython(choice), root, this.#options)
      })
    if (python !== undefined)
      steps.push({
        key: keyOf(
          'compiled-python',
          system,
          texts[python],
          ...(REFERENCES_LOCAL_FILES.test(texts[python] ?? '') ? [dir] : []),
          ...conda
        ),
        make: async root => {
          const own = await this.#ownPython(choice)
          await own.install(join(dir, python), root, this.#options)
          await own.compile(root, this.#options)
        }
      })
    if (npm.length > 0)
      steps.push({ key: keyOf('npm', system, npm), make: async root => await installNpm(npm, root, this.#options) })
    const modelStates = await Array.fromAsync(models, async model => [model, await dirState(model, dir)])
    const scriptInputs = script === undefined ? [] : [script, texts, modelStates]
    const makesModels = models.length > 0
    if (files.length > 0 || script !== undefined)
      steps.push({
        key: keyOf(makesModels ? 'files-and-models' : 'files', system, files, ...scriptInputs, ...conda),
        makesModels,
        make: async root => {
          await this.placeFiles(files, root, choice)
          if (script === undefined) return
          for (const model of models) await placeModel(model, dir, root, { ...this.#options, cache: this.#models })
          await this.#runScript({ dir, ...script }, root, choice)
        }
      })
    if (makesModels)
      steps.push({
        key: keyOf('symlink', MODELS_DIR, MODELS_ASSET_DIR),
        make: async root => await symlink(MODELS_ASSET_DIR, join(root, MODELS_DIR))
      })
    return steps
  }

  #debianStep(recipe: Recipe, system: string, choice: PythonChoice | undefined): Step {
    const { debian, install } = recipe
    const forPython = choice?.version === undefined ? PYTHON : PYTHON_SUPPORT
    const wanted = [...(hasPython(recipe) ? forPython : []), ...debian]
    const { signal } = this.#options
    if (install === 'full') {
      const alias = hasPython(recipe) && forPython === PYTHON ? ['python-is-python3'] : []
      const packages = [...new Set([...wanted, ...alias])].sort()
      return {
        key: keyOf('debian-full', INSTALL_VERSION, system, packages),
        make: async root => await installDebian(packages, root, { ...this.#options, apt: this.#apt })
      }
    }
    const packages = [...new Set([...SHELL, ...wanted])].sort()
    const isCompiled = hasPython(recipe) && forPython === PYTHON
    return {
      key: keyOf(isCompiled ? 'compiled-debian' : 'debian', ROOT_LAYOUT_VERSION, system, packages),
      make: async root => {
        await this.#apt.unpack(packages, root)
        await finishRoot(root, signal)
        if (isCompiled) await (await this.#ownPython()).compile(root, this.#options, 'usr/lib')
      }
    }
  }

  async #runScript(
    { dir, run, python }: { readonly dir: string; readonly run: string; readonly python?: string },
    root: string,
    choice: PythonChoice | undefined
  ): Promise<void> {
    const { signal, report } = this.#options
    const own = await this.#ownPython(choice)
    const packages = `${root}.script`
    if (python !== undefined) await own.install(join(dir, python), packages, this.#options)
    report(`running ${run}`)
    await own.run([join(dir, run)], { signal, what: `running ${run}`, cwd: root, packages })
  }

  /** The builder's own Python and pip, of the same version as in the image. */
  async #ownPython(choice?: PythonChoice): Promise<BuildPython> {
    if (choice?.version !== undefined) return openCondaPython(choice, await this.#condaPython(choice))
    const place = await this.#tool(`pip-${keyOf(await systemName(), PYTHON, PIP)}`, async root => {
      await this.#apt.unpack([...PYTHON, ...PIP], root)
    })
    return await BuildPython.ofDebian(place)
  }

  async #condaPython(choice: PythonChoice): Promise<string> {
    const key = keyOf(CONDA_LAYOUT_VERSION, await systemName(), choice.version)
    return await this.#tool(`python-${key}`, async (root, work) => {
      await installCondaPython(choice, root, { ...this.#options, debian: await this.#ownPython(), work })
    })
  }

  /** Returns a directory of the cache, which `make` creates the first time. */
  async #tool(name: string, make: (root: string, work: string) => Promise<void>): Promise<string> {
    const place = join(this.#dir, name)
    if ((await stat(place).catch(() => undefined)) !== undefined) return place
    await this.#withWorkDir(async work => {
      const root = join(work, 'root')
      await make(root, work)
      // Another process may have created it meanwhile.
      await rename(root, place).catch(ignoreCodes('ENOTEMPTY', 'EEXIST'))
    })
    return place
  }

  async #layer(step: Step): Promise<Layer> {
    const made = await this.#cachedLayer(step)
    if (made !== undefined) return made
    return await this.#withWorkDir(async work => {
      const root = join(work, 'root')
      await mkdir(root)
      const tar = await step.make(root)
      if (step.makesModels === true) {
        await mkdir(join(root, MODELS_DIR), { recursive: true })
        await this.#models.take(step.key, join(root, MODELS_DIR))
      }
      const packed = join(work, 'layer.tar.gz')
      const layer =
        typeof tar === 'string'
          ? await compressLayer(createReadStream(tar), (await stat(tar)).size, packed, this.#options)
          : await packLayer(root, packed, this.#options)
      await rename(packed, this.#archiveOf(step.key))
      await writeFile(join(work, 'layer.json'), JSON.stringify(layer))
      await rename(join(work, 'layer.json'), this.#recordOf(step.key))
      return layer
    })
  }

  async #cachedLayer({ key, makesModels }: Step): Promise<Layer | undefined> {
    const text = await readFile(this.#recordOf(key), 'utf8').catch(() => undefined)
    if (text === undefined || (makesModels === true && (await this.#models.find(key)) === undefined)) return undefined
    // its time says when it was last used
    await utimes(this.#recordOf(key), new Date(), new Date()).catch(() => undefined)
    return JSON.parse(text) as Layer
  }

  #recordOf(key: string): string {
    return join(this.#dir, `${key}.json`)
  }

  #archiveOf(key: string): string {
    return join(this.#dir, `${key}.tar.gz`)
  }

  async #withWorkDir<T>(work: (dir: string) => Promise<T>): Promise<T> {
    const dir = await createScratchDirectory(join(this.#dir, 'unfinished'))
    try {
      return await work(dir)
    } finally {
      await rm(dir, { recursive: true, force: true })
    }
  }
}

/** Whether the image gets a Python. A script alone needs one only for the build. */
function hasPython({ python, python_version }: Recipe): boolean {
  return python !== undefined || python_version !== undefined
}

/** Packs a directory reproducibly. */
async function packLayer(root: string, file: string, options: BuilderOptions): Promise<Layer> {
  const { signal } = options
  const total = Number.parseInt(await runOrThrow('du', ['-sb', root], { signal, what: 'measuring a layer' }))
  const fixed = ['--sort=name', '--mtime=@0', '--owner=0', '--group=0', '--numeric-owner', '--mode=a+rX,u+w,ug-s']
  const args = [...fixed, '--format=gnu', '-C', root, '-cf', '-', '.']
  const tar = spawn('tar', args, { stdio: ['ignore', 'pipe', 'inherit'] })
  const ended = once(tar, 'close') as Promise<[number | null]>
  const layer = await compressLayer(tar.stdout, total, file, options)
  const [code] = await ended
  if (code !== 0) throw new NightshiftError('NS_E_IMAGE', `tar ended with ${String(code)} while it packed a layer`)
  return layer
}

/** @param total about the size of the tar */
async function compressLayer(
  tar: Readable,
  total: number,
  file: string,
  { signal, report }: BuilderOptions
): Promise<Layer> {
  let done = 0
  const progress = (): void => report('packing', { done: Math.min(done, total), total })
  progress()
  const timer = setInterval(progress, 1000)
  const [plain, packed] = [createHash('sha256'), createHash('sha256')]
  let size = 0
  await pipeline(
    tar,
    tap(plain, length => (done += length)),
    // Stronger compression costs more time than it saves on a LAN.
    createGzip({ level: 1 }),
    tap(packed, length => (size += length)),
    createWriteStream(file),
    { signal }
  ).finally(() => clearInterval(timer))
  return { sha256: packed.digest('hex'), size, diffId: plain.digest('hex') }
}

function tap(hash: Hash, count: (length: number) => void): Transform {
  return new Transform({
    transform(bytes: Buffer, _, next) {
      hash.update(bytes)
      count(bytes.length)
      next(null, bytes)
    }
  })
}

/** Distribution, release and architecture, for cache keys. */
async function systemName(): Promise<string> {
  const text = await readFile('/etc/os-release', 'utf8').catch(() => '')
  const [id, version] = ['ID', 'VERSION_ID'].map(name => new RegExp(`^${name}="?([^"\n]*)`, 'm').exec(text)?.[1] ?? '')
  return `${id ?? ''} ${version ?? ''} ${process.arch}`
}
