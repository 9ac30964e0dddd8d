import { readdir, realpath } from 'node:fs/promises'
import { join, relative, resolve } from 'node:path'
import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import { WARM_HELPER_PATH } from '../../data/blocks/warm-helper.ts'
import { isMarker } from '../../data/engines/input/file-names.ts'
import { isHiddenInApp } from '../../model/app-files.ts'
import type { SourceFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { someOf } from '../../model/labels.ts'
import { isHidden } from '../../model/paths.ts'
import type { ApiClient } from './api-client.ts'
import { containsPath } from '../../fs/entries.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'

interface SendOptions {
  /** the path as the user typed it */
  readonly input: string
  /** the job's trust level */
  readonly trust: string | undefined
  /** whether untrusted machines get hidden files; undefined if the user has not said */
  readonly withHidden: boolean | undefined
}

/**
 * Selects the input files to upload. Hidden files, such as keys and VCS history, reach untrusted machines only
 * if the user says so.
 * @throws NS_E_USAGE if the user must choose, or no file remains
 */
export async function filterInputFiles(
  client: ApiClient,
  files: readonly SourceFile[],
  { input, trust, withHidden }: SendOptions
): Promise<readonly SourceFile[]> {
  const sent: SourceFile[] = []
  const leftOut: SourceFile[] = []
  // An explicitly named file is always sent.
  for (const file of files)
    (withHidden !== true && file.hostPath !== input && (await isHiddenFile(file)) ? leftOut : sent).push(file)
  const sendsAll = leftOut[0] === undefined || !(await reachesUntrustedMachines(client, trust))
  if (leftOut[0] === undefined || sendsAll) return files
  if (withHidden === undefined) requireChoice(input, leftOut)
  if (sent.length > 0) return sent
  throw new NightshiftError(
    'NS_E_USAGE',
    `${input} has only hidden files, such as ${leftOut[0].path}, and untrusted machines may get the input`,
    { remedy: 'check that the data is there; --hidden sends them, as "hidden: true" does in a program' }
  )
}

/** Sending hidden files may leak them, and leaving them out may change the result, unless they hold no data. */
function requireChoice(what: string, hidden: readonly Pick<FileRef, 'path'>[]): void {
  const paths = hidden.map(({ path }) => path).filter(path => !isMarker(path))
  if (paths.length === 0) return
  throw new NightshiftError(
    'NS_E_USAGE',
    `${what} has hidden files, which untrusted machines may get: ${someOf(paths)}`,
    { remedy: '--hidden sends them, and --no-hidden leaves them out; in a program, set "hidden" to true or false' }
  )
}

/** Checks the symlink target too: a downloaded directory may link to where the user later stores keys. */
async function isHiddenFile({ path, hostPath }: SourceFile): Promise<boolean> {
  if (isHidden(path)) return true
  if (hostPath === undefined) return false
  const blockDir = resolve(hostPath, ...path.split('/').map(() => '..'))
  return isHidden(relative(blockDir, await realpath(hostPath)))
}

/** Filters a block by the same rule as an input, since every worker of a job receives all its files. */
export async function filterBlockFiles(
  client: ApiClient,
  blockDir: BlockDirectory,
  { trust, withHidden }: Omit<SendOptions, 'input'>
): Promise<BlockDirectory> {
  // Almost any JSON is a valid schema, including a credentials file.
  const parts = ['app', ...(blockDir.block.paramsSchema === undefined ? [] : ['schema.json'])]
  // Engines never reach workers, but do reach a remote coordinator.
  for (const part of parts)
    await checkPart(client, blockDir.dir, part, blockDir.block.manifest.type === 'app' ? trust : 'local')
  if (blockDir.template !== undefined) await checkPart(client, blockDir.dir, 'template.json', 'local')
  const files: FileRef[] = []
  const leftOut: FileRef[] = []
  for (const file of blockDir.block.files)
    (withHidden !== true && (await isHiddenInBlock(blockDir, file)) ? leftOut : files).push(file)
  const exposing = withHidden === true ? undefined : await findExposingSymlink(blockDir, parts, leftOut)
  if (exposing !== undefined && (await reachesUntrustedMachines(client, trust)))
    throw new NightshiftError(
      'NS_E_PATH_UNSAFE',
      `${exposing.named} is a symlink to ${exposing.place}, and untrusted machines may get that`,
      { remedy: 'remove any secrets from it, and replace the symlink with a file' }
    )
  const sendsAll = leftOut.length === 0 || !(await reachesUntrustedMachines(client, trust))
  if (sendsAll) return blockDir
  if (withHidden === undefined) requireChoice(join(blockDir.dir, 'app'), leftOut)
  // Loaded lazily: commands that send no block import this module too.
  const { blockHash } = await import('../../data/blocks/block-directory.ts')
  const block = { ...blockDir.block, files }
  return { ...blockDir, block: { ...block, hash: blockHash(block) } }
}

/**
 * Finds a hidden symlink in the block whose target would be uploaded. An untrusted app could ship one, such as `.env`,
 * to capture the key that the user writes there.
 */
async function findExposingSymlink(blockDir: BlockDirectory, parts: readonly string[], leftOut: readonly FileRef[]) {
  const sent = await Promise.all(parts.map(async part => await realpath(join(blockDir.dir, part))))
  const beside = (await readdir(blockDir.dir)).filter(isHidden).map(name => join(blockDir.dir, name))
  for (const named of [...beside, ...leftOut.map(file => hostPathIn(blockDir, file))]) {
    const place = await realpath(named).catch(() => undefined)
    if (place !== undefined && sent.some(part => containsPath(part, place) && !isHiddenInApp(relative(part, place))))
      return { named, place }
  }
  return undefined
}

/** Whether a block's file, or its symlink target, is hidden. */
export async function isHiddenInBlock(blockDir: BlockDirectory, file: FileRef): Promise<boolean> {
  if (isHiddenInApp(file.path)) return true
  if (hostPathIn(blockDir, file) === WARM_HELPER_PATH) return false
  return isHiddenInApp(relative(await realpath(join(blockDir.dir, 'app')), await realpath(hostPathIn(blockDir, file))))
}

function hostPathIn({ dir, hostPaths }: BlockDirectory, { path }: FileRef): string {
  return hostPaths?.get(path) ?? join(dir, 'app', path)
}

/** Whether untrusted machines may receive the data of a job with this trust level. */
export async function reachesUntrustedMachines(client: ApiClient, trust: string | undefined): Promise<boolean> {
  if (client.isElsewhere) return true
  if (trust === 'private' || trust === 'local') return false
  return !(await client.get<{ readonly isPrivate: boolean }>('/v1/computing/status')).isPrivate
}

/** The user typed the app's directory, but its author made the symlinks inside. */
async function checkPart(client: ApiClient, dir: string, part: string, trust: string | undefined): Promise<void> {
  const root = new RootedDir(dir)
  const real = await realpath(root.locate(part))
  if ((root.contains(real) && !isHidden(root.display(real))) || !(await reachesUntrustedMachines(client, trust))) return
  throw new NightshiftError('NS_E_USAGE', `${join(dir, part)} is a symlink to ${real}, which others would receive`, {
    remedy: 'replace the symlink with a copy, if you mean to send it'
  })
}
