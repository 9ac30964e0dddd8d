import { constants } from 'node:fs'
import { chmod, copyFile, link, lstat, mkdir, open, readdir, readlink, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { fsyncDirectory } from '../../fs/replace-file.ts'
import { ignoreMissing } from '../../util/fallible.ts'

/** Copies a tree to disk, readable by its owner only. Symlinks are copied as such. */
export async function copyTree(from: string, to: string, signal?: AbortSignal): Promise<void> {
  await mkdir(to, { recursive: true, mode: 0o700 })
  for (const entry of await readdir(from, { withFileTypes: true })) {
    signal?.throwIfAborted()
    const [source, target] = [join(from, entry.name), join(to, entry.name)]
    if (entry.isDirectory()) await copyTree(source, target, signal)
    else if (entry.isSymbolicLink()) await symlink(await readlink(source), target)
    else if (entry.isFile()) await copySynced(source, target)
  }
  await fsyncDirectory(to)
}

async function copySynced(from: string, to: string): Promise<void> {
  await copyFile(from, to, constants.COPYFILE_FICLONE)
  // File systems without permissions, as on USB drives, refuse this.
  await chmod(to, 0o600).catch(() => undefined)
  const file = await open(to, 'r')
  await file.sync().finally(async () => await file.close())
}

/** Hard-links a tree that is in use, or copies it across file systems. Skips what disappears meanwhile. */
export async function linkTree(from: string, to: string): Promise<void> {
  try {
    const found = await lstat(from)
    if (found.isSymbolicLink()) await symlink(await readlink(from), to)
    else if (found.isFile()) await link(from, to).catch(async () => await copyFile(from, to))
    else if (found.isDirectory()) {
      await mkdir(to, { mode: 0o700 })
      for (const name of await readdir(from)) await linkTree(join(from, name), join(to, name))
    }
  } catch (error) {
    ignoreMissing(error)
  }
}

export async function measureTree(dir: string): Promise<{ readonly files: number; readonly bytes: number }> {
  const total = { files: 0, bytes: 0 }
  for (const entry of await readdir(dir, { withFileTypes: true })) {
    const path = join(dir, entry.name)
    if (!entry.isFile() && !entry.isDirectory()) continue
    const { files, bytes } = entry.isFile() ? { files: 1, bytes: (await lstat(path)).size } : await measureTree(path)
    total.files += files
    total.bytes += bytes
  }
  return total
}
