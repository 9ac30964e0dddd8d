import { existsSync } from 'node:fs'
import { cp, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { basename, join, relative, resolve } from 'node:path'
import { CloneType, type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { type BlockDirectory, readBlock } from '../../data/blocks/block-directory.ts'
import { isPartInstalled, loadPart } from '../../data/engines/optional-dependencies.ts'
import { loadExampleScript } from './load-script.ts'
import { ImageBuilder } from '../../runtime/images/recipes/image-builder.ts'
import { keyOf, localImageName, PackageFilesSchema } from '../../runtime/images/recipes/recipe.ts'
import { NightshiftError } from '../../model/errors.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { PACKAGE_ROOT } from '../../util/program-files.ts'
import { addFile } from '../../fs/replace-file.ts'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import { recipeOf, imageTools } from '../images.ts'
import type { Frontend } from '../frontend.ts'
import { makeDirectory } from '../../fs/ownership.ts'

const EXAMPLES = join(PACKAGE_ROOT, 'examples')

/** Dependencies fetched before an example runs. */
const DEPENDENCY_FIELDS = {
  files: CloneType(PackageFilesSchema, { default: [], description: 'files to extract from packages' }),
  part: Type.Optional(
    Type.Union([Type.Literal('tables'), Type.Literal('images')], {
      description: 'optional engine dependency, passed to its scripts as "library"'
    })
  )
}

const CaseSchema = Type.Object(
  {
    ...DEPENDENCY_FIELDS,
    files: Type.Optional(PackageFilesSchema),
    shows: Type.String({ description: 'what is partitioned, and how' }),
    input: Type.Optional(Type.String({ description: 'file or directory in "input"' })),
    partitioner: Type.String(),
    assembler: Type.String(),
    param: Type.Array(Type.String(), { description: 'parameters, as "job run --param" takes them' }),
    chunks: Type.Integer({ description: 'expected number of chunks' }),
    expected: Type.String({ description: 'file or directory that the result must match' })
  },
  { additionalProperties: false }
)

const ExampleSchema = Type.Object(
  {
    ...DEPENDENCY_FIELDS,
    summary: Type.String({ description: 'what it does, for the list' }),
    cases: Type.Optional(
      Type.Record(Type.String(), CaseSchema, {
        description: 'jobs of the same app with other engines, each run as EXAMPLE/CASE'
      })
    ),
    rounds: Type.Optional(
      Type.Object(
        {
          count: Type.Integer({ minimum: 1, description: 'how many jobs run one after the other' }),
          carry: Type.Record(Type.String(), Type.String(), {
            description: 'result files passed to the next job: from, to'
          })
        },
        { additionalProperties: false }
      )
    )
  },
  { additionalProperties: false }
)

export type ExampleCase = Static<typeof CaseSchema>

/** A ready-to-run workload: an app directory with input and a result check. */
export interface Example extends Static<typeof ExampleSchema> {
  readonly name: string
  /** as shipped, without the files that come from packages */
  readonly dir: string
  readonly chosen?: ExampleCase
  /** the files in its `GPU_VARIANT` replace those of the same name */
  readonly usesGpu?: true
}

const GPU_VARIANT = 'gpu'

/** Entries that belong to the example and not to its app. */
const EXAMPLE_ONLY_ENTRIES = ['example.json', 'prepare.mjs', 'check.mjs', 'expected', 'input']

export async function allExamples(): Promise<readonly Example[]> {
  const examples: Example[] = []
  for (const name of (await readdir(EXAMPLES)).sort()) {
    const example = await readExample(name)
    if (example !== undefined) examples.push(example)
  }
  return examples
}

/**
 * @param name EXAMPLE or EXAMPLE/CASE
 * @throws NS_E_USAGE if it does not exist, or cannot use a GPU as asked
 */
export async function findExample(name: string, { gpu = false }: { readonly gpu?: boolean } = {}): Promise<Example> {
  const example = await findNamed(name)
  if (!gpu) return example
  if (hasGpuVariant(example)) return { ...example, usesGpu: true }
  const able = (await allExamples()).filter(hasGpuVariant).map(known => known.name)
  throw new NightshiftError('NS_E_USAGE', `the example ${name} does not use a GPU`, {
    remedy: `leave out --gpu, or choose one of ${able.join(', ')}`
  })
}

function hasGpuVariant({ dir }: Example): boolean {
  return existsSync(join(dir, GPU_VARIANT))
}

/** Copies the variant of an example that was chosen, without the top-level entries in `leftOut`. */
async function copyVariant({ dir, usesGpu }: Example, to: string, leftOut: readonly string[] = []): Promise<void> {
  await cp(dir, to, { recursive: true, filter: path => ![GPU_VARIANT, ...leftOut].includes(relative(dir, path)) })
  if (usesGpu === true) await cp(join(dir, GPU_VARIANT), to, { recursive: true })
}

async function findNamed(name: string): Promise<Example> {
  const [, exampleDir, wanted] = /^([\w-]+)(?:\/([\w-]+))?$/.exec(name) ?? []
  const example = exampleDir === undefined ? undefined : await readExample(exampleDir)
  if (example !== undefined && wanted === undefined) return example
  const chosen = wanted === undefined ? undefined : example?.cases?.[wanted]
  if (example !== undefined && chosen !== undefined)
    return { ...example, files: chosen.files ?? [], part: chosen.part ?? example.part, chosen }
  const names =
    example?.cases === undefined
      ? (await allExamples()).map(known => known.name)
      : Object.keys(example.cases).map(known => `${example.name}/${known}`)
  throw new NightshiftError('NS_E_USAGE', `there is no example "${name}"`, {
    remedy: `choose one of ${names.join(', ')}`
  })
}

/** Returns undefined for a block directory that is not a standalone example. */
async function readExample(name: string): Promise<Example | undefined> {
  const dir = join(EXAMPLES, name)
  const text = await readFile(join(dir, 'example.json'), 'utf8').catch(() => undefined)
  if (text === undefined) return undefined
  return { ...Value.Parse(ExampleSchema, JSON.parse(text)), name, dir }
}

/** Returns where the prepared example lives, and whether `prepareExample` has created it. */
async function preparedDir({ name, dir, files, usesGpu }: Example): Promise<{ place: string; isThere: boolean }> {
  const prepare = await readFile(join(dir, 'prepare.mjs'), 'utf8').catch(() => undefined)
  if (files.length === 0 && prepare === undefined && usesGpu !== true) return { place: dir, isThere: true }
  const own = await Promise.all(
    (await filesBelow(dir)).map(async file => [file.slice(dir.length), await readFile(file, 'base64')])
  )
  const place = join(cacheDirectory(), 'examples', `${name}${usesGpu ? '-gpu' : ''}-${keyOf(own, files)}`)
  return { place, isThere: existsSync(place) }
}

async function filesBelow(dir: string): Promise<readonly string[]> {
  const entries = await readdir(dir, { recursive: true, withFileTypes: true })
  return entries.flatMap(entry => (entry.isFile() ? join(entry.parentPath, entry.name) : [])).sort()
}

/** Whether an example can run without downloading or building anything. */
export async function isInstalled(example: Example): Promise<boolean> {
  const { isThere } = await preparedDir(example)
  if (!isThere || (example.part !== undefined && !(await isPartInstalled(example.part)))) return false
  const builder = new ImageBuilder({
    cacheDir: cacheDirectory(),
    signal: new AbortController().signal,
    report: () => undefined
  })
  for (const { dir, block } of await blocksOf(example.dir)) {
    const recipe = await recipeOf(dir, block.manifest.platform_config.container)
    if (recipe !== undefined && !(await builder.isBuilt(recipe))) return false
  }
  return true
}

/** Reads an app and the engines in its subdirectories. */
async function blocksOf(dir: string): Promise<readonly BlockDirectory[]> {
  const app = await readBlock(dir)
  const engines = [app.template?.partitioner, app.template?.assembler].filter(name => name?.startsWith('./') === true)
  return [app, ...(await Promise.all(engines.map(async name => await readBlock(join(dir, name ?? '')))))]
}

/** The example without its sample data, for a run on the user's input. A `prepare.mjs` needs the samples. */
export function withoutSamples(example: Example): Example {
  if (existsSync(join(example.dir, 'prepare.mjs'))) return example
  return { ...example, files: example.files.filter(({ to }) => !/^(input|expected)\//.test(to)) }
}

/** Fetches and builds an example's dependencies, and returns the prepared directory. */
export async function prepareExample(frontend: Frontend, example: Example, signal: AbortSignal): Promise<string> {
  const { place, isThere } = await preparedDir(example)
  if (!isThere) await populateDir(frontend, example, place, signal)
  for (const { dir, block } of await blocksOf(place)) {
    const { container } = block.manifest.platform_config
    const recipe = await recipeOf(dir, container)
    if (recipe !== undefined) await imageTools(frontend).makeImage(container ?? '', recipe, signal)
  }
  return place
}

/** The package that the scripts of an example use. */
export async function libraryOf({ part }: Example, signal: AbortSignal): Promise<unknown> {
  return part === undefined ? undefined : await loadPart(part, signal)
}

async function populateDir(frontend: Frontend, example: Example, place: string, signal: AbortSignal): Promise<void> {
  const { name, dir, files } = example
  frontend.say(`fetching the dependencies of ${name} (first run only)`)
  const steps = frontend.steps()
  const work = await createScratchDirectory(join(cacheDirectory(), 'examples', 'unfinished'))
  const exampleDir = join(work, name)
  try {
    await copyVariant(example, exampleDir)
    await new ImageBuilder({ cacheDir: cacheDirectory(), signal, report: steps.report }).placeFiles(files, exampleDir)
    // Import the original, not the copy, so that it resolves the program's packages.
    const script = join(dir, 'prepare.mjs')
    if (existsSync(script)) {
      steps.report('preparing the input')
      const { prepare } = loadExampleScript(script) as { prepare: (dir: string, library: unknown) => Promise<void> }
      await prepare(exampleDir, await libraryOf(example, signal))
    }
    signal.throwIfAborted()
    await rename(exampleDir, place).catch((error: unknown) => {
      // A concurrent run may have created it.
      if (!existsSync(place)) throw error
    })
  } finally {
    steps.done()
    await rm(work, { recursive: true, force: true })
  }
}

/**
 * Copies an example's app and engines to a new directory, and names the app after it.
 * @returns the settings of its manifest that were not taken over
 */
export async function copyExample(
  frontend: Frontend,
  example: Example,
  to: string,
  signal: AbortSignal
): Promise<readonly string[]> {
  if (existsSync(to))
    throw new NightshiftError('NS_E_USAGE', `${to} exists already; nothing was written`, {
      remedy: 'choose another name, or remove it first'
    })
  await makeDirectory(to)
  const { dir, files } = example
  // Edit in a private directory: in a shared one, a file could become a symlink between read and write (TOCTOU).
  const work = await createScratchDirectory(join(cacheDirectory(), 'examples', 'unfinished'))
  const exampleDir = join(work, basename(resolve(to)))
  try {
    await copyVariant(example, exampleDir, EXAMPLE_ONLY_ENTRIES)
    const missing = files.filter(file => file.to.startsWith('app/'))
    if (missing.length > 0)
      await new ImageBuilder({ cacheDir: cacheDirectory(), signal, report: frontend.say }).placeFiles(
        missing,
        exampleDir
      )
    await renameBlocks(exampleDir, basename(dir))
    const dropped = await dropCodeClaims(join(exampleDir, 'manifest.json'))
    for (const file of await filesBelow(exampleDir))
      await addFile(join(to, relative(exampleDir, file)), await readFile(file))
    return dropped
  } finally {
    await rm(work, { recursive: true, force: true })
  }
}

/** Renames the copied app, image and engines so that they do not replace the originals. */
async function renameBlocks(dir: string, old: string): Promise<void> {
  const name = basename(resolve(dir))
  const image = localImageName(name)
  for (const { dir: exampleDir } of await blocksOf(dir)) {
    const file = join(exampleDir, 'manifest.json')
    const manifest = JSON.parse(await readFile(file, 'utf8')) as Manifest
    const { container } = manifest.platform_config ?? {}
    await writeJson(file, {
      ...manifest,
      name: manifest.name.replace(old, name),
      ...(container === undefined ? {} : { platform_config: { ...manifest.platform_config, container: image } })
    })
  }
  const file = join(dir, 'template.json')
  const template = JSON.parse(await readFile(file, 'utf8')) as object
  await writeJson(file, { ...template, id: `${name}-template`, app: name })
}

/** Removes the settings that describe the example's script, which the user will replace. Returns their names. */
async function dropCodeClaims(file: string): Promise<readonly string[]> {
  const { ignores_position, ...manifest } = JSON.parse(await readFile(file, 'utf8')) as Manifest
  const { warm, checkpoint, ...config } = manifest.platform_config ?? {}
  // `false` keeps the module that the script imports
  const kept = warm === undefined ? config : { ...config, warm: false }
  await writeJson(file, { ...manifest, platform_config: manifest.platform_config && kept })
  return Object.entries({ ignores_position, warm, checkpoint }).flatMap(([name, value]) => (value ? name : []))
}

/** The manifest fields that a copy changes. */
interface Manifest {
  readonly name: string
  readonly ignores_position?: boolean
  readonly platform_config?: { readonly container?: string; readonly warm?: boolean; readonly checkpoint?: unknown }
}

async function writeJson(file: string, value: object): Promise<void> {
  await writeFile(file, `${JSON.stringify(value, undefined, 2)}\n`)
}
