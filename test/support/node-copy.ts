import { copyFile, mkdir, symlink } from 'node:fs/promises'
import { join, resolve } from 'node:path'

/** Puts a working copy of this Node into `dir`/bin, and returns its path. Conda's Node loads libraries from ../lib. */
export async function copyOfNode(dir: string): Promise<string> {
  const node = join(dir, 'bin/node')
  await mkdir(join(dir, 'bin'), { recursive: true })
  await copyFile(process.execPath, node)
  await symlink(resolve(process.execPath, '../../lib'), join(dir, 'lib'))
  return node
}
