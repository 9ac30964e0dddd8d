import { homedir } from 'node:os'
import { runFile } from '../../util/run-file.ts'

/**
 * A sandbox-exec prefix that denies network access, exec, fork, signals, writes, and reads in the home directory
 * outside `readable`. Empty if macOS rejects it: it is only defense in depth behind Node's permission model.
 */
export async function macSandbox(readable: readonly string[]): Promise<readonly string[]> {
  const prefix = ['sandbox-exec', '-p', profileFor(readable)]
  return await runFile('sandbox-exec', [...prefix.slice(1), process.execPath, '--version'], { timeout: 10_000 }).then(
    () => prefix,
    () => []
  )
}

/** The last matching rule wins. */
function profileFor(readable: readonly string[]): string {
  const below = (paths: readonly string[]): string => paths.map(path => `(subpath ${JSON.stringify(path)})`).join(' ')
  return [
    '(version 1)',
    '(allow default)',
    '(deny network*)',
    '(deny mach-lookup)',
    '(deny process-fork)',
    '(deny process-exec*)',
    `(allow process-exec* (literal ${JSON.stringify(process.execPath)}))`,
    '(deny signal (target others))',
    '(deny file-write*)',
    '(allow file-write* (literal "/dev/null"))',
    `(deny file-read-data ${below([homedir()])})`,
    `(allow file-read-data ${below([process.execPath, ...readable])})`
  ].join('\n')
}
