// Some programs report a find with their exit code, and the next try may miss it. So a failed try is not thrown away.
import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { tryStat } from '../../fs/entries.ts'
import { removeDirectory } from '../../fs/remove-tree.ts'
import { errorMessage } from '../../model/errors.ts'
import { checkRelativePath } from '../../model/paths.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { commandLabel } from './notices.ts'
import type { PlannedTask } from './tasks.ts'
import type { CommitContext, Content } from './changes.ts'

type Bytes = ReturnType<Content['read']>

/** A failed try of a command that later succeeded. */
export interface EarlierTry {
  readonly number: number
  readonly exitCode: number
  readonly stdout: Bytes
  readonly stderr: Bytes
  readonly files: readonly { readonly path: string; readonly read: () => Bytes }[]
}

const RETENTION_MS = 30 * 86_400_000

/** Reports the try, and saves its output outside the user's directory. The command's result does not depend on that. */
export async function keepEarlierTry(
  { notices, journal }: CommitContext,
  { command }: PlannedTask,
  { number, exitCode, stdout, stderr, files }: EarlierTry
): Promise<void> {
  notices.file('laterTry', `${commandLabel(command)} had exited with ${exitCode}`)
  const root = join(cacheDirectory(), 'earlier-tries')
  const dir = join(root, journal.job.id, `command-${command.seq}-try-${number}`)
  const save = async (path: string, data: Bytes): Promise<void> => {
    const target = join(dir, checkRelativePath(path))
    await mkdir(dirname(target), { recursive: true })
    await writeFile(target, data)
  }
  try {
    await removeDirectory(dir)
    await mkdir(dir, { recursive: true, mode: 0o700 })
    for (const name of await readdir(root))
      if (Date.now() - (tryStat(join(root, name))?.mtimeMs ?? 0) > RETENTION_MS) await removeDirectory(join(root, name))
    notices.file('earlierOutput', join(root, journal.job.id))
    await save('stdout', stdout)
    await save('stderr', stderr)
    for (const { path, read } of files) await save(`files/${path.replace(/^\//, '')}`, read())
  } catch (error) {
    notices.line(`the output of an earlier try of command ${command.seq} was not kept: ${errorMessage(error)}`)
  }
}
