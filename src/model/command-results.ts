// What the coordinator knows of the results of isolated `map` commands. commands/client/isolated/runner.sh writes them.
import type { Manifest } from './block.ts'
import type { CompareRules } from './comparison.ts'
import type { FileRef } from './files.ts'

/** The names by which users and rules refer to what a command prints. */
export const STDOUT = '/dev/stdout'
export const STDERR = '/dev/stderr'

const STREAM_FILES = new Map([
  [STDOUT, 'out'],
  [STDERR, 'err']
])
const METADATA = /^\d+\/\.nightshift\/([^/]+)$/
const COMMAND_DIRECTORY = /^\d+\/(\.nightshift\/\d+(-\d+)?\/)?/

/** True for the app that `map` generates. */
export function runsCommands(manifest: Manifest): boolean {
  return manifest.runs_commands === true
}

/** A result file by the name that its command gave it. */
export function commandFileName(path: string): string {
  const metadata = METADATA.exec(path)?.[1]
  const [stream] = [...STREAM_FILES].find(([, file]) => file === metadata) ?? []
  return stream ?? path.replace(COMMAND_DIRECTORY, '')
}

/** False for the streams, and for the runner's own files. */
export function isWrittenByCommand(path: string): boolean {
  return !METADATA.test(path)
}

/** True if a signal or the timeout ended one of the commands. */
export function hasKilledCommand(files: readonly FileRef[]): boolean {
  return files.some(({ path }) => METADATA.exec(path)?.[1] === 'killed')
}

/** False for the runner's own files, such as the exit codes. */
export function isCommandOutput(path: string): boolean {
  return isWrittenByCommand(path) || STREAM_FILES.has(commandFileName(path))
}

/** The files of the command that wrote `path`, by their names. */
export function filesBeside(path: string, paths: readonly string[]): readonly string[] {
  const directoryOf = (one: string): string | undefined => COMMAND_DIRECTORY.exec(one)?.[0]
  return paths.filter(one => isWrittenByCommand(one) && directoryOf(one) === directoryOf(path)).map(commandFileName)
}

/** Compared whatever files a job checks: the exit codes, and the files whose names travel apart from them. */
export const RUNNER_FILES = '*/.nightshift/{ends,killed,*.file}'

/** Translates a glob for a command's directory into one for the result of its chunk. */
export function globForChunks(glob: string): string {
  const stream = STREAM_FILES.get(glob)
  if (stream !== undefined) return `*/.nightshift/${stream}`
  return glob.includes('/') ? `**/${glob.replace(/^\.\//, '')}` : glob
}

export function rulesForChunks(rules: CompareRules): CompareRules {
  return Object.fromEntries(Object.entries(rules).map(([glob, rule]) => [globForChunks(glob), rule]))
}
