import { mkdir, readFile, realpath, stat } from 'node:fs/promises'
import { delimiter, join, resolve } from 'node:path'
import { readBlockTemplate } from '../../data/blocks/template.ts'
import { containsPath, tryRealpath } from '../../fs/entries.ts'
import { isRedirected, isSharedDirectory, squattedEntry } from '../../fs/ownership.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { realLocation } from '../../fs/rooted-dir.ts'
import { errorMessage } from '../../model/errors.ts'
import { foldPathSpelling } from '../../model/paths.ts'
import { cacheDirectory, configDirectory } from '../../util/paths.ts'
import { PACKAGE_ROOT } from '../../util/program-files.ts'

/** Lists directories and files that need no approval, separated as in PATH. */
export const TRUSTED_PATHS_ENV = 'NIGHTSHIFT_TRUSTED_FOLDERS'
/** The capability to run outside a sandbox. It implies all others. */
export const FULL_ACCESS = 'full-access'

const MAX_APPROVALS = 1000

interface Approval {
  /** a real path */
  readonly path: string
  readonly identity: string
  readonly granted: readonly string[]
}

/** By path. A bare identity grants full access. */
type StoredApprovals = Record<string, string | Omit<Approval, 'path'>>

const storeFile = (): string => join(configDirectory(), 'trusted-folders.json')

/** Approvals of paths that other users can write to. They last for this process only. */
const transient = new Map<string, readonly string[]>()

async function load(): Promise<readonly Approval[]> {
  try {
    return Object.entries(JSON.parse(await readFile(storeFile(), 'utf8')) as StoredApprovals).map(([path, value]) =>
      typeof value === 'string'
        ? { path, identity: value, granted: [FULL_ACCESS] }
        : { path, identity: value.identity, granted: value.granted }
    )
  } catch {
    // Missing or damaged: the user is asked again.
    return []
  }
}

async function save(approvals: readonly Approval[]): Promise<void> {
  const stored: StoredApprovals = {}
  for (const { path, identity, granted } of approvals.slice(-MAX_APPROVALS))
    stored[path] = granted.includes(FULL_ACCESS) ? identity : { identity, granted }
  await mkdir(configDirectory(), { recursive: true, mode: 0o700 })
  await replaceFile(storeFile(), JSON.stringify(stored))
}

/** Distinguishes a directory from a later one at its path. Files share one identity: editors replace them on save. */
async function identityOf(path: string): Promise<string> {
  const info = await stat(path, { bigint: true }).catch(() => undefined)
  return info?.isDirectory() === true ? `${info.ino}-${info.birthtimeNs}` : 'file'
}

/** An app, its template and its engines. Anything else below it may be a separate download. */
async function scopeOf(path: string): Promise<readonly string[]> {
  const template = await readBlockTemplate(path).catch(() => undefined)
  const engines = [template?.partitioner ?? '', template?.assembler ?? ''].filter(name => name.startsWith('./'))
  return ['.', 'template.json', ...engines].map(name => resolve(path, name))
}

async function approvalsAround(real: string): Promise<readonly Approval[]> {
  const found: Approval[] = []
  for (const approval of await load()) {
    const { path, identity } = approval
    if ((containsPath(path, real) || containsPath(real, path)) && identity === (await identityOf(path)))
      found.push(approval)
  }
  return found
}

function realPaths(paths: readonly string[]): readonly string[] {
  return paths.flatMap(path => {
    const real = tryRealpath(path)
    return real === undefined || isRedirected(path, real) ? [] : [real]
  })
}

function isTransient(path: string): boolean {
  return isSharedDirectory(path) || squattedEntry(path) !== undefined
}

/** The real paths that `TRUSTED_PATHS_ENV` lists. */
export function allowlistedPaths(): readonly string[] {
  return realPaths((process.env[TRUSTED_PATHS_ENV] ?? '').split(delimiter))
}

/** The approved apps, engines and templates above and below a real path. */
export async function approvedPathsAround(real: string): Promise<readonly string[]> {
  const paths = [...allowlistedPaths(), ...(await approvalsAround(real)).map(({ path }) => path)]
  return (await Promise.all(paths.map(scopeOf))).flat()
}

/** The ids of the capabilities that a directory or file may use. */
export async function grantedTo(named: string): Promise<readonly string[]> {
  const real = await realpath(named)
  if (isRedirected(named, real)) return []
  const examples = realPaths([PACKAGE_ROOT, cacheDirectory()].map(directory => join(directory, 'examples')))
  if ([...examples, ...allowlistedPaths()].some(path => containsPath(path, real))) return [FULL_ACCESS]
  if (isTransient(named)) return transient.get(real) ?? []
  const ids: (readonly string[])[] = []
  for (const { path, granted } of await approvalsAround(real))
    if (containsPath(path, real) && (await scopeOf(path)).includes(real)) ids.push(granted)
  return ids.flat()
}

/** Records an approval. The default is for projects that the user creates. */
export async function recordApproval(named: string, granted: readonly string[] = [FULL_ACCESS]): Promise<void> {
  const [path] = realPaths([named])
  if (path === undefined) return
  if (isTransient(named)) return void transient.set(path, granted)
  const others = (await load()).filter(approval => approval.path !== path)
  await save([...others, { path, identity: await identityOf(path), granted }]).catch((error: unknown) => {
    process.emitWarning(`cannot save the approval of ${named}: ${errorMessage(error)}`)
  })
}

/** Call before writing a downloaded template, which must not inherit the approval of its path or directory. */
export async function revokeApproval(file: string): Promise<void> {
  const real = foldPathSpelling(realLocation(resolve(file)))
  const all = await load()
  const others = all.filter(({ path }) => ![path, join(path, 'template.json')].map(foldPathSpelling).includes(real))
  if (others.length < all.length) await save(others)
}
