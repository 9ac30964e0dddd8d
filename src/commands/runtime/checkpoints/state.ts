import { constants, createReadStream, existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { copyFile, lutimes, truncate } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import ignore from 'ignore'
import type { LogStream } from '../../../model/task.ts'
import { osPath } from '../../../util/os-string.ts'
import type { OutputCapture } from '../result-content.ts'
import { type FoundFile, listTree, readTarget } from '../../shared/tree.ts'

// The state of a task as a directory: its files below `files/` under their absolute paths, what it has printed, and
// the name of a file that it wrote and that is not part of the state.

const FILES = 'files'
const OMITTED = 'omitted'
const STREAMS = ['stdout', 'stderr'] as const

export type CapturedOutput = Readonly<Record<LogStream, OutputCapture>>

export interface CheckpointedFiles {
  readonly files: readonly FoundFile[]
  /** one of the written files that are not in `files` */
  readonly omitted: string | undefined
}

/** Returns a function that picks a command's state from the files that it has written. */
export function stateSelector(
  cwd: string,
  patterns: readonly string[]
): (written: readonly FoundFile[]) => CheckpointedFiles {
  // a path outside the job's directory is matched from the root
  const nameOf = (path: string): string => (path.startsWith(`${cwd}/`) ? relative(cwd, path) : path.slice(1))
  const normalized = patterns.map(pattern =>
    pattern.startsWith(`${cwd}/`) ? pattern.slice(cwd.length) : pattern.replace(/^\.\//, '/')
  )
  const rules = ignore({ ignorecase: false, allowRelativePaths: true }).add(normalized)
  // a replacement string may have put special characters into a pattern
  const literals = new Set(normalized.map(pattern => pattern.replace(/^\//, '')))
  const isState = ({ path, stats }: FoundFile): boolean =>
    literals.has(nameOf(path)) || rules.ignores(nameOf(path) + (stats.isDirectory() ? '/' : ''))
  return written => {
    const omitted = written.find(entry => !entry.stats.isDirectory() && !isState(entry))
    return { files: written.filter(isState), omitted: omitted && nameOf(omitted.path) }
  }
}

/** Changes when the task writes to its state. Empty while there is none. */
export function fingerprint({ files }: CheckpointedFiles): string {
  return files
    .flatMap(({ path, stats }) => (stats.isDirectory() ? [] : `${path}\0${stats.ino} ${stats.size} ${stats.mtimeMs}`))
    .join('\0')
}

/** Copies the state of a frozen or ended task into a new directory. */
export async function copyState(
  { files, omitted }: CheckpointedFiles,
  output: CapturedOutput,
  root: string
): Promise<void> {
  mkdirSync(root)
  if (omitted !== undefined) writeFileSync(join(root, OMITTED), omitted)
  for (const stream of STREAMS) {
    const { content } = output[stream]
    if ('data' in content) writeFileSync(join(root, stream), Buffer.from(content.data, 'base64'))
    else {
      await copyFile(output[stream].path, join(root, stream), constants.COPYFILE_FICLONE)
      await truncate(join(root, stream), content.size)
    }
  }
  await copyFiles(files, join(root, FILES))
}

/** Copies each entry to its `path` below `root`. */
export async function copyFiles(files: readonly FoundFile[], root: string): Promise<void> {
  for (const { path, file, stats } of files) {
    const to = osPath(root + path)
    mkdirSync(stats.isDirectory() ? to : osPath(dirname(root + path)), { recursive: true })
    if (stats.isDirectory()) continue
    if (stats.isSymbolicLink()) symlinkSync(osPath(readTarget(file)), to)
    else await copyFile(osPath(file), to, constants.COPYFILE_FICLONE)
    await lutimes(to, stats.mtimeMs / 1000, stats.mtimeMs / 1000)
  }
}

/** The state in a directory that `copyState` made. */
export function readState(root: string): CheckpointedFiles {
  const omitted = existsSync(join(root, OMITTED)) ? readFileSync(join(root, OMITTED), 'utf8') : undefined
  return { files: listTree(join(root, FILES), ''), omitted }
}

/** Replays what the task had printed. */
export async function replayOutput(root: string, write: (stream: LogStream, bytes: Buffer) => void): Promise<void> {
  for (const stream of STREAMS)
    for await (const bytes of createReadStream(join(root, stream))) write(stream, bytes as Buffer)
}
