import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { opendir, rm, rmdir, unlink } from 'node:fs/promises'
import { basename, dirname, isAbsolute, join } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)
const REMOVE_MS = 300_000

/** With more files than this a process that removes them costs less than what they keep this one busy. */
const FEW = 512

/**
 * Removes a folder whose names and number of files strangers choose.
 * @param mayChange false only where nothing can swap a folder in it for a link meanwhile
 */
export async function removeFolder(path: string, { mayChange = false } = {}): Promise<void> {
  // Node's `rm` looks at all files at once: with a hundred thousand of them it does nothing else for seconds
  const isGone = await rmdir(path).then(
    () => true,
    // a link gives another error, and is not followed
    async ({ code }: NodeJS.ErrnoException) =>
      code === 'ENOENT' || (code === 'ENOTEMPTY' && (await removeFew(path, mayChange).catch(() => false)))
  )
  if (!isGone) await removeTree(path)
}

/** @returns false where it has too many, or a folder that may become a link, and leaves them */
async function removeFew(root: string, mayChange: boolean): Promise<boolean> {
  const [folders, files]: [string[], string[]] = [[root], []]
  for (const folder of folders) {
    for await (const entry of await opendir(folder)) {
      // what is below a name that is not text cannot be counted
      if (folders.length + files.length > FEW || entry.name.includes('\uFFFD')) return false
      if (mayChange && entry.isDirectory()) return false
      const kind = entry.isDirectory() ? folders : files
      kind.push(join(folder, entry.name))
    }
  }
  await Promise.all(files.map(async file => await unlink(file)))
  for (const folder of folders.reverse()) await rmdir(folder)
  return true
}

/** Removes a folder that a hostile app may have filled, and may still change. */
export async function removeTree(path: string): Promise<void> {
  // Node follows a folder that an app swaps for a link meanwhile, and fails on names that are not text. The command
  // does neither. Windows has no such command, and no containers whose folders it sees.
  if (process.platform === 'win32') await rm(path, { recursive: true, force: true })
  else if (existsSync(dirname(path))) {
    // any other part would name the folder that the command starts in
    const searched = [...(process.env['PATH'] ?? '').split(':').filter(isAbsolute), '/usr/bin', '/bin']
    // in the command's own process the name of a held folder means nothing
    const options = { cwd: dirname(path), timeout: REMOVE_MS, env: { PATH: searched.join(':') } }
    const name = basename(path)
    // the command of a Mac does not know this option
    const oneDisk = process.platform === 'linux' ? ['--one-file-system'] : []
    const remove = async (): Promise<unknown> => await run('rm', ['-rf', ...oneDisk, '--', name], options)
    await remove().catch(async ({ stderr = '' }: { readonly stderr?: string }) => {
      // An app may have closed its folders, which seldom stops root. A long path leaves the error no room to say so.
      const mayBeClosed = process.getuid?.() !== 0 || /: Permission denied$/m.test(stderr)
      // this command can be led along a new link, so the rights that it gives are not made of those that the app chose
      if (mayBeClosed) await run('chmod', ['-R', '700', '--', name], options)
      await remove()
    })
  }
}
