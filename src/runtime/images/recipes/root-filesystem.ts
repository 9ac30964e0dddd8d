import { chmod, mkdir, readdir, rename, rm, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { runOrThrow } from './programs.ts'

/** Part of a layer's cache key: increment it when `finishRoot` produces a different tree. */
export const ROOT_LAYOUT_VERSION = 2

/** Directories that apps do not need, or that are incomplete without maintainer scripts. */
const UNNEEDED = [
  ...['doc', 'man', 'locale', 'info', 'lintian', 'icons', 'fonts/X11', 'bug'].map(name => `usr/share/${name}`),
  'var'
]
const UNNEEDED_LIBRARIES = ['dri', 'gconv']
/** Libraries that update-alternatives would link into place. */
const ALTERNATIVES = ['blas', 'lapack']

export async function libraryDirectories(root: string): Promise<readonly string[]> {
  const found: string[] = []
  for (const parent of ['lib', 'usr/lib'])
    for (const name of await readdir(join(root, parent)).catch(() => []))
      if (name.endsWith('-linux-gnu')) found.push(join(root, parent, name))
  return found
}

/** Prunes the root filesystem and performs the essential work of maintainer scripts. */
export async function finishRoot(root: string, signal: AbortSignal): Promise<void> {
  for (const path of UNNEEDED) await rm(join(root, path), { recursive: true, force: true })
  for (const dir of await libraryDirectories(root)) {
    for (const name of UNNEEDED_LIBRARIES) await rm(join(dir, name), { recursive: true, force: true })
    for (const name of ALTERNATIVES) {
      const files = await readdir(join(dir, name)).catch(() => [])
      for (const file of files) await rename(join(dir, name, file), join(dir, file))
    }
  }
  await linkMergedUsr(root)
  for (const name of ['tmp', 'proc', 'dev', 'etc', 'bin']) await mkdir(join(root, name), { recursive: true })
  // Apps do not run as root.
  await chmod(join(root, 'tmp'), 0o1777)
  await writeFile(join(root, 'etc/passwd'), 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/tmp:/bin/sh\n')
  await linkCommands(root, signal)
}

/**
 * On merged-/usr systems packages install only below /usr, and `base-files` supplies the top-level symlinks. Where
 * some package still ships the top-level directory, its missing entries are linked one by one.
 */
async function linkMergedUsr(root: string): Promise<void> {
  const topLevel = await readdir(root)
  for (const dir of ['bin', 'sbin', 'lib', 'lib64']) {
    const entries = await list(join(root, 'usr', dir))
    if (entries.length === 0) continue
    if (!topLevel.includes(dir)) await symlink(`usr/${dir}`, join(root, dir))
    const present = new Set(await list(join(root, dir)))
    for (const name of entries) if (!present.has(name)) await symlink(`../usr/${dir}/${name}`, join(root, dir, name))
  }
}

/** Adds `python`, and BusyBox's shell and utilities where no package provides them. */
async function linkCommands(root: string, signal: AbortSignal): Promise<void> {
  const present = new Set(await list(join(root, 'bin')))
  if (present.has('python3') && !present.has('python')) await symlink('python3', join(root, 'usr/bin/python'))
  const applets = await runOrThrow(join(root, 'bin/busybox'), ['--list'], { signal, what: 'listing BusyBox applets' })
  for (const name of applets.split('\n'))
    if (name !== '' && !present.has(name)) await symlink('busybox', join(root, 'bin', name))
  // for "#!/usr/bin/env"
  await mkdir(join(root, 'usr/bin'), { recursive: true })
  if (!(await list(join(root, 'usr/bin'))).includes('env')) await symlink('../../bin/env', join(root, 'usr/bin/env'))
}

async function list(dir: string): Promise<string[]> {
  return await readdir(dir).catch(() => [])
}
