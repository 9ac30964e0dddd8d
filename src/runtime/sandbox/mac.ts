import { execFile } from 'node:child_process'
import { homedir } from 'node:os'
import { promisify } from 'node:util'

const run = promisify(execFile)

/**
 * A prefix that starts Node without network, other programs, other processes, writing, and the files of this user's
 * home beside `readable`. It is empty where macOS refuses it: it stands behind Node's own permissions, and nothing
 * counts on it.
 */
export async function macSandbox(readable: readonly string[]): Promise<readonly string[]> {
  const prefix = ['sandbox-exec', '-p', profileFor(readable)]
  return await run('sandbox-exec', [...prefix.slice(1), process.execPath, '--version'], { timeout: 10_000 }).then(
    () => prefix,
    () => []
  )
}

/** The last rule that fits counts. */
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
