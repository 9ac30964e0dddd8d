import { execFile, type ExecFileException } from 'node:child_process'
import { existsSync } from 'node:fs'
import { opendir, rm, rmdir, unlink } from 'node:fs/promises'
import { basename, dirname, isAbsolute, join } from 'node:path'
import { promisify } from 'node:util'
import { NightshiftError } from '../model/errors.ts'

const run = promisify(execFile)
const REMOVE_MS = 300_000

/**
 * Removes a file or link, if it is there. Where that is forbidden, as for the link of another user in /tmp, Node's `rm`
 * takes it for a folder and empties the one that it leads to, also without `recursive`.
 */
export async function removeFile(path: string): Promise<void> {
  await unlink(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENOENT') throw error
  })
}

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
    await remove().catch(async (error: Error & Pick<ExecFileException, 'signal'>) => {
      // its time is over, and what follows is slower
      if (typeof error.signal === 'string') throw error
      // an app may have closed its folders, and the command of BusyBox does not know that option either
      if (process.platform === 'linux') return await removeHeld(path)
      // this command can be led along a new link, so the rights that it gives are not made of those that the app chose
      await run('chmod', ['-R', '700', '--', name], options)
      await remove()
    })
  }
}

/**
 * Opens closed folders on its way. `chmod -R` would follow the link that it is given, and those that an app makes
 * meanwhile. This names all by the folder that it holds, so no link leads it away. In this process it would take ten
 * times as long.
 */
async function removeHeld(path: string): Promise<void> {
  // Node does not start in the folder above, which may be one of an image
  const name = (isAbsolute(path) ? path : `${process.cwd()}/${path}`).replace(
    /^\/proc\/self\//,
    `/proc/${process.pid}/`
  )
  const options = { cwd: '/', timeout: REMOVE_MS, env: {} }
  await run(process.execPath, ['-e', REMOVE_HELD, name], options).catch((error: ExecFileException) => {
    throw new NightshiftError('NS_E_DISK', `${path} stays: ${error.stderr || (error.signal ?? error.code)}`)
  })
}

const REMOVE_HELD = `
const fs = require('node:fs')
// with the first flag, O_PATH, a folder can be held that has no rights left
const FOLDER_ITSELF = 0o10000000 | fs.constants.O_DIRECTORY | fs.constants.O_NOFOLLOW
// each takes two descriptors, so deeper ones are moved to the top
const MOST_HELD = 16
let top
function remove(path, depth) {
  try {
    return fs.unlinkSync(path)
  } catch (error) {
    if (error.code === 'ENOENT') return
    if (error.code !== 'EISDIR') throw error
  }
  const held = fs.openSync(path, FOLDER_ITSELF)
  const [here, { dev, mode }] = ['/proc/self/fd/' + held + '/', fs.fstatSync(held)]
  top ??= { here, dev }
  if (dev !== top.dev) throw new Error('another disk is mounted in it')
  if ((mode & 0o700) !== 0o700) fs.chmodSync(here, 0o700)
  if (depth === MOST_HELD) {
    fs.renameSync(path, top.here + require('node:crypto').randomUUID())
    top.hasMore = true
  } else {
    do {
      if (depth === 0) top.hasMore = false
      const list = fs.opendirSync(here, { encoding: 'buffer' })
      for (let entry; (entry = list.readSync()); ) remove(Buffer.concat([Buffer.from(here), entry.name]), depth + 1)
      list.closeSync()
    } while (depth === 0 && top.hasMore)
    fs.rmdirSync(path)
  }
  fs.closeSync(held)
}
try {
  remove(process.argv[1], 0)
} catch (error) {
  process.stderr.write(error.message)
  process.exitCode = 1
}`
