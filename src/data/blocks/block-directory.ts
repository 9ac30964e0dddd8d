import { createHash } from 'node:crypto'
import { stat } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { type Block, type BlockKind, checkResultChecker, type Manifest, type Template } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { type FileRef, totalSize } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import { comparePaths } from '../../model/paths.ts'
import type { InputFile } from '../../model/task.ts'
import { canonicalText } from '../../protocol/signed-document.ts'
import { ignoreMissing } from '../../util/fallible.ts'
import { readJsonObject } from './json-file.ts'
import { readManifest } from './manifest.ts'
import { checkSchema } from './params.ts'
import { isOrphanedSampleTemplate } from './scaffold.ts'
import { readBlockTemplate } from './template.ts'
import { WARM_HELPER_PATH, warmHelperFor } from './warm-helper.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import { tryLstat } from '../../fs/entries.ts'
import { type DirectoryFile, listDirectoryFiles } from '../../fs/list-files.ts'
import { checkCompareRules } from '../compare/rules.ts'
import { validateCheckerConfig } from '../../model/checker-config.ts'

export interface BlockDirectory {
  readonly block: Block
  readonly dir: string
  /** registry credentials for a private image; not part of the block */
  readonly credentials?: { readonly username: string; readonly token: string }
  readonly template?: Template
  /** the template is the one that `app new` wrote for its sample, but the script is another */
  readonly isTemplateOrphaned?: boolean
  /** block path to host path; their Unicode normalization may differ */
  readonly hostPaths?: ReadonlyMap<string, string>
  readonly open: (file: FileRef) => AsyncIterable<Uint8Array>
}

/**
 * Reads and checks a block directory: manifest.json, the optional schema.json and template.json, and the files below
 * app/.
 *
 * @param kind the kind that the block must have; default: any
 * @throws NS_E_MANIFEST_MISSING, NS_E_MANIFEST_INVALID, NS_E_BLOCK_INVALID, NS_E_TEMPLATE_INVALID, NS_E_TOO_LARGE,
 * NS_E_PATH_UNSAFE
 */
export async function readBlock(givenPath: string, kind?: BlockKind): Promise<BlockDirectory> {
  // An untrusted template may supply the path. With "..", the directory read could differ from the approved one.
  const dir = givenPath.split('/').includes('..') ? resolve(givenPath) : givenPath
  const app = join(dir, 'app')
  await checkSymlinks(dir, ['app', 'manifest.json', 'schema.json', 'template.json', 'requirements.txt', 'image.json'])
  // The check of the entrypoint reports a missing or unreadable directory.
  const found = await stat(app).catch(() => undefined)
  const listing = found?.isDirectory() === true ? await listBundle(app) : []
  const { manifest, credentials } = withoutCredentials(
    await readManifest(dir, { files: listing.map(({ path }) => path) })
  )
  if (kind !== undefined && manifest.type !== kind) {
    throw new NightshiftError('NS_E_BLOCK_INVALID', `${dir} is of type "${manifest.type}", but is used as ${kind}`, {
      remedy: `name a block of type "${kind}", or correct "type" in its manifest.json`
    })
  }
  const files: FileRef[] = []
  for (const file of listing) files.push(await hashFile(file))
  checkResultChecker(manifest, files)
  validateCheckerConfig(manifest)
  checkCompareRules(manifest)
  const paramsSchema = await readSchema(dir)
  const template = await readBlockTemplate(dir)
  const hostPaths = new Map(listing.map(file => [file.path, file.hostPath]))
  // otherwise only one would be validated, but both hashed
  if (hostPaths.size < listing.length) throw invalid(app, 'two files have the same name, in different spellings')
  const helper = await warmHelperFor(manifest, files)
  if (helper !== undefined) {
    hostPaths.set(helper.path, WARM_HELPER_PATH)
    files.push(helper)
    files.sort((a, b) => comparePaths(a.path, b.path))
  }
  const hash = blockHash({ manifest, files, paramsSchema })
  const isTemplateOrphaned =
    template !== undefined && (await isOrphanedSampleTemplate(template, join(app, manifest.entrypoint)))
  return {
    block: { manifest, files, hash, ...(paramsSchema === undefined ? {} : { paramsSchema }) },
    dir,
    ...(credentials === undefined ? {} : { credentials }),
    ...(template === undefined ? {} : { template }),
    ...(isTemplateOrphaned && { isTemplateOrphaned }),
    hostPaths,
    open: ({ path, size }) => fileBytes(hostPaths.get(path) ?? join(app, path), { end: size })
  }
}

/**
 * @param given the engines that the user has named
 * @throws NS_E_TEMPLATE_INVALID if a job would cut or add up another script's data as the sample's
 */
export function requireFittingTemplate(
  { dir, isTemplateOrphaned }: BlockDirectory,
  given: { readonly partitioner?: string | undefined; readonly assembler?: string | undefined }
): void {
  if (isTemplateOrphaned !== true || (given.partitioner !== undefined && given.assembler !== undefined)) return
  const file = join(dir, 'template.json')
  throw new NightshiftError(
    'NS_E_TEMPLATE_INVALID',
    `${file} cuts the input into lines and adds up the results, as the sample script needs, but the script has changed`,
    {
      remedy:
        'give both --partitioner and --assembler, or delete that file; ' +
        'if it fits your script too, change its "description"'
    }
  )
}

/** Passes a block file to a sandbox by content. A path could be swapped for a symlink (TOCTOU). */
export function sandboxFile(
  { path, size }: Pick<FileRef, 'path' | 'size'>,
  open: () => AsyncIterable<Uint8Array>
): InputFile {
  const content = async (): Promise<Uint8Array> => {
    const bytes = await buffer(open())
    if (bytes.length !== size) throw invalid(path, 'it has changed since it was read')
    return bytes
  }
  return { path, size, content }
}

/** Strips the registry credentials from a manifest; only the coordinator may hold them. */
export function withoutCredentials(manifest: Manifest): Pick<BlockDirectory, 'credentials'> & Pick<Block, 'manifest'> {
  const { token, ...config } = manifest.platform_config
  if (token === undefined) return { manifest }
  return { manifest: { ...manifest, platform_config: config }, credentials: { username: config.username ?? '', token } }
}

/** The identity of a block: a hash of its manifest, its files and its parameter schema. */
export function blockHash({ manifest, files, paramsSchema }: Omit<Block, 'hash'>): string {
  const text = canonicalText({ manifest, files, paramsSchema: paramsSchema ?? null })
  return createHash('sha256').update(text).digest('hex')
}

async function readSchema(dir: string): Promise<Readonly<Record<string, unknown>> | undefined> {
  const path = join(dir, 'schema.json')
  const json = await readJsonObject(path, 'NS_E_BLOCK_INVALID')
  if (json === undefined) return undefined
  await checkSchema(json.value, path)
  return json.value
}

export const BUNDLE_LIMITS = { files: LIMITS.appFiles, bytes: LIMITS.appBytes } as const

const IGNORED: ReadonlySet<string> = new Set(['.git', '__pycache__', '.DS_Store'])

/** @throws NS_E_BLOCK_INVALID for escaping symlinks, devices and loops; NS_E_TOO_LARGE */
async function listBundle(root: string): Promise<readonly DirectoryFile[]> {
  const files = await listDirectoryFiles(root, { ignored: IGNORED, maxFiles: BUNDLE_LIMITS.files }).catch(
    (error: unknown) => {
      throw error instanceof NightshiftError ? error : invalid(root, errorMessage(error))
    }
  )
  if (files.length > BUNDLE_LIMITS.files)
    throw tooLarge(root, `more than ${BUNDLE_LIMITS.files} files`, `${BUNDLE_LIMITS.files} files`)
  const bytes = totalSize(files)
  if (bytes > BUNDLE_LIMITS.bytes) throw tooLarge(root, `${bytes} bytes`, `${BUNDLE_LIMITS.bytes} bytes`)
  return files
}

/** @throws NS_E_BLOCK_INVALID if a path is a FIFO or a symlink that escapes `dir` */
async function checkSymlinks(dir: string, paths: readonly string[]): Promise<void> {
  const root = new RootedDir(dir)
  for (const path of paths) {
    try {
      if (tryLstat(join(dir, path))?.isSymbolicLink() === true) root.followSymlink(path)
    } catch (error) {
      throw invalid(dir, errorMessage(error))
    }
    if ((await stat(join(dir, path)).catch(() => undefined))?.isFIFO() === true)
      throw invalid(join(dir, path), 'it is a pipe')
  }
}

/** @throws NS_E_BLOCK_INVALID when the file changes meanwhile */
async function hashFile({ path, hostPath, size }: DirectoryFile): Promise<FileRef> {
  const hash = createHash('sha256')
  let read = 0
  for await (const bytes of fileBytes(hostPath)) {
    hash.update(bytes)
    read += bytes.length
    if (read > size) break
  }
  if (read !== size) throw invalid(hostPath, `it changed while it was read (${size} bytes before, ${read} now)`)
  return { path, size, sha256: hash.digest('hex') }
}

function invalid(path: string, problem: string): NightshiftError {
  return new NightshiftError('NS_E_BLOCK_INVALID', `${path}: ${problem}`, {
    remedy: 'a block holds regular files and directories only; replace or remove this one'
  })
}

function tooLarge(root: string, found: string, allowed: string): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', `${root} holds ${found}; a block may have ${allowed}`, {
    remedy: "move data out of the block and into the job's input"
  })
}

/** Largest example chunk. Examples should be fast. */
const MAX_EXAMPLE_BYTES = 64 * 1024 * 1024

/** A sample chunk for testing an app. It is not part of the block. */
export interface ExampleChunk {
  readonly path: string
  readonly size: number
  /** the app's parameters for this chunk */
  readonly params: Readonly<Record<string, unknown>>
}

/**
 * Reads the example of a block directory: `example/data.bin`, and `example/params.json` if it needs parameters.
 * Undefined without one.
 * @throws NS_E_BLOCK_INVALID when it is not a file, or too large
 */
export async function readExampleChunk(dir: string): Promise<ExampleChunk | undefined> {
  const path = join(dir, 'example', 'data.bin')
  await checkSymlinks(dir, ['example', 'example/data.bin', 'example/params.json'])
  const found = await stat(path).catch(ignoreMissing)
  if (found === undefined) return undefined
  if (!found.isFile())
    throw new NightshiftError('NS_E_BLOCK_INVALID', `${path} is not a file`, {
      remedy: 'put the bytes of one chunk there'
    })
  if (found.size > MAX_EXAMPLE_BYTES)
    throw new NightshiftError(
      'NS_E_BLOCK_INVALID',
      `${path} has ${found.size} bytes; an example may have ${MAX_EXAMPLE_BYTES}`,
      { remedy: 'take a smaller chunk' }
    )
  const params = await readJsonObject(join(dir, 'example', 'params.json'), 'NS_E_BLOCK_INVALID')
  return { path, size: found.size, params: params?.value ?? {} }
}
