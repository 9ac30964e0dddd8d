import { constants, createReadStream, existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { copyFile, lutimes, truncate } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import ignore from 'ignore'
import type { LogStream } from '../../../model/task.ts'
import { osPath } from '../../../util/os-string.ts'
import { tryReadJson, tryReadText } from '../../../util/try-read.ts'
import type { ObservedFile } from '../observer/file-accesses.ts'
import type { OutputCapture } from '../result-content.ts'
import { type FoundFile, listTree, permissions, readTarget } from '../../shared/tree.ts'
import type { View } from '../view.ts'

// The state of a task as a directory: its files and outputs under their absolute paths, how it has used them, and what
// it has printed.

const FILES = 'files'
const OUTPUTS = 'outputs'
const ACCESSES = 'accesses.json'
/** In a stored checkpoint without outputs: names one that the task had written. */
const OMITTED = 'omitted'
const STREAMS = ['stdout', 'stderr'] as const

export type CapturedOutput = Readonly<Record<LogStream, OutputCapture>>

export interface CheckpointedFiles {
  /** those from which the task resumes; a new checkpoint is due when they change */
  readonly files: readonly FoundFile[]
  /** everything else that it has written, without which its result would lack the beginning */
  readonly outputs: readonly FoundFile[]
  readonly accesses?: readonly (readonly [path: string, ObservedFile])[] | undefined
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
  return written => ({ files: written.filter(isState), outputs: written.filter(entry => !isState(entry)) })
}

/** Changes when the task writes to its state. Empty while there is none. */
export function fingerprint({ files }: CheckpointedFiles): string {
  return files
    .flatMap(({ path, stats }) => (stats.isDirectory() ? [] : `${path}\0${stats.ino} ${stats.size} ${stats.mtimeMs}`))
    .join('\0')
}

/** Copies the state of a frozen or ended task into a new directory. */
export async function copyState(
  { files, outputs, accesses = [] }: CheckpointedFiles,
  output: CapturedOutput,
  root: string
): Promise<void> {
  mkdirSync(root)
  writeFileSync(join(root, ACCESSES), JSON.stringify(accesses))
  for (const stream of STREAMS) {
    const { content } = output[stream]
    if ('data' in content) writeFileSync(join(root, stream), Buffer.from(content.data, 'base64'))
    else {
      await copyFile(output[stream].path, join(root, stream), constants.COPYFILE_FICLONE)
      await truncate(join(root, stream), content.size)
    }
  }
  await copyFiles(files, join(root, FILES))
  await copyFiles(outputs, join(root, OUTPUTS))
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
  const accesses = tryReadJson<CheckpointedFiles['accesses']>(join(root, ACCESSES))
  return { files: listTree(join(root, FILES), ''), outputs: listTree(join(root, OUTPUTS), ''), accesses }
}

export function whyIncomplete(root: string): string | undefined {
  const omitted = existsSync(join(root, OUTPUTS)) ? undefined : tryReadText(join(root, OMITTED))
  return omitted === undefined ? undefined : `it lacks ${omitted}, which the task had written`
}

/**
 * The launcher writes a checkpoint's files through the view, so that they become part of the change set.
 * @param dir the slot's directory, which must hold the files
 */
export async function placeFiles(
  { launcher, pathPrefix }: View,
  dir: string,
  files: readonly FoundFile[]
): Promise<void> {
  for (const { path, file, stats } of files) {
    const kind = stats.isDirectory() ? 'directory' : stats.isSymbolicLink() ? 'symlink' : 'file'
    const source = kind === 'symlink' ? readTarget(file) : relative(dir, file)
    launcher.send(['place', kind, source, pathPrefix + path, permissions(stats), Math.floor(stats.mtimeMs / 1000)])
  }
  await launcher.ask(['ping'])
}

/** Replays what the task had printed. */
export async function replayOutput(root: string, write: (stream: LogStream, bytes: Buffer) => void): Promise<void> {
  for (const stream of STREAMS)
    for await (const bytes of createReadStream(join(root, stream))) write(stream, bytes as Buffer)
}
