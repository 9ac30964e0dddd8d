import { realpath, stat } from 'node:fs/promises'
import { basename, resolve } from 'node:path'
import { listDirectoryFiles } from '../../fs/list-files.ts'
import { selectByPatterns } from '../../fs/path-pattern.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { totalSize } from '../../model/files.ts'
import { someOf } from '../../model/labels.ts'
import { LIMITS } from '../../model/limits.ts'
import { checkRelativePath, isHidden } from '../../model/paths.ts'
import { checkModelSymlinks } from '../../runtime/images/recipes/models.ts'
import { requireAssetLimits } from '../../storage/pieces/listing.ts'
import { describeLocalFiles, type HashedFile } from '../../storage/pieces/local-files.ts'
import { cacheDirectory } from '../../util/paths.ts'
import type { Frontend } from '../frontend.ts'
import { isDiskLow } from '../../fs/disk-reserve.ts'
import { orUndefined } from '../../util/fallible.ts'
import type { LentCopies } from './lent-copies.ts'

/** What git, Hugging Face's tools and file managers leave in a model's directory. None of it is data. */
const CLUTTER = new Set(['.git', '.gitattributes', '.gitignore', '.cache', '.DS_Store', 'Thumbs.db', 'desktop.ini'])

export interface SourceOptions {
  /** globs; default: all */
  readonly files?: readonly string[] | undefined
  /** whether hidden files are part of it; if there are some, it must be given */
  readonly hidden?: boolean | undefined
}

interface ListedPath {
  readonly path: string
  readonly hostPath: string
  readonly size: number
}

/**
 * Lists a file or a directory that is to become an asset.
 * @throws NS_E_INPUT_UNREADABLE, NS_E_PATH_UNSAFE, NS_E_TOO_LARGE, or NS_E_USAGE if it has hidden files
 */
export async function listLocalSource(
  source: string,
  { files, hidden }: SourceOptions
): Promise<readonly ListedPath[]> {
  const unreadable = (why: string): NightshiftError =>
    new NightshiftError('NS_E_INPUT_UNREADABLE', `cannot read the asset ${source}: ${why}`, {
      remedy: 'name a file or a directory that you may read; a model on a hub is written hf:OWNER/NAME'
    })
  const refuse = (error: unknown): never => {
    if (error instanceof NightshiftError) throw error
    throw unreadable((error as NodeJS.ErrnoException).code === 'ENOENT' ? 'it does not exist' : errorMessage(error))
  }
  const info = await stat(source).catch(refuse)
  if (!info.isFile() && !info.isDirectory()) throw unreadable('it is neither a file nor a directory')
  if (info.isFile()) {
    requireAssetLimits([info])
    return [{ path: checkRelativePath(basename(source)), hostPath: resolve(source), size: info.size }]
  }
  const maxFiles = files === undefined ? LIMITS.assetFiles : LIMITS.inputFiles
  const all = await listDirectoryFiles(source, { ignored: CLUTTER, maxFiles, allowsExternal: true }).catch(refuse)
  if (all.length > maxFiles) requireAssetLimits(all)
  const matching = selectByPatterns(all, files, pattern => unreadable(`no file matches ${pattern}`))
  const hiddenPaths = matching.map(({ path }) => path).filter(isHidden)
  if (hidden === undefined && hiddenPaths.length > 0)
    throw new NightshiftError(
      'NS_E_USAGE',
      `${source} has hidden files, which workers would get: ${someOf(hiddenPaths)}`,
      { remedy: '--hidden sends them, and --no-hidden leaves them out; in a program, set "hidden" to true or false' }
    )
  const kept = matching.filter(({ path }) => hidden === true || !isHidden(path))
  if (kept.length === 0) throw unreadable('it holds no file')
  requireAssetLimits(kept)
  const root = await realpath(source)
  await checkModelSymlinks(
    source,
    kept.map(({ hostPath }) => hostPath.slice(root.length + 1))
  )
  return kept
}

/**
 * Hashes its files, unless they are unchanged since the last time.
 * @param options.copies gets the large ones meanwhile
 */
export async function readLocalSource(
  frontend: Frontend,
  source: string,
  options: SourceOptions & { readonly signal: AbortSignal; readonly copies?: LentCopies | undefined }
): Promise<readonly HashedFile[]> {
  const files = await listLocalSource(source, options)
  const { copies, signal } = options
  // the coordinator asks for room for the whole asset, without knowing of the copies
  const hasRoom = copies !== undefined && orUndefined(() => isDiskLow(copies.dir, 2 * totalSize(files))) === false
  const onLargeFile = hasRoom ? (file: Pick<HashedFile, 'hostPath' | 'stamp'>) => void copies.place(file) : undefined
  return await frontend.transfer(`reading ${source}`, totalSize(files), async counter => {
    let done = 0
    const onBytes = (count: number): void => counter.set((done += count))
    return await describeLocalFiles(files, { cacheDir: cacheDirectory(), signal, onBytes, onLargeFile })
  })
}
