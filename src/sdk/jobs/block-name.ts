import { lstat, stat } from 'node:fs/promises'
import type { Frontend } from '../frontend.ts'
import type { BlockKind } from '../../model/block.ts'
import { readBlockWithPackages } from '../../data/blocks/python-packages.ts'
import { approveBuild } from '../approval/approve.ts'
import type { BlockDirectory } from '../../data/blocks/block-directory.ts'

/**
 * Whether a block name refers to a directory. A bare name ignores other users' directories: in /tmp anyone could
 * shadow a pushed or built-in block and receive the input.
 */
export async function refersToBlockDir(frontend: Frontend, name: string): Promise<boolean> {
  const entry = await lstat(name).catch(() => undefined)
  if (entry === undefined || (await stat(name).catch(() => undefined))?.isDirectory() !== true) return false
  if (/^\.|[/\\]/.test(name) || [0, process.getuid?.(), (await stat('.')).uid].includes(entry.uid)) return true
  frontend.say(`the directory ${name} belongs to another user and is not used; to use it, write ./${name}`)
  return false
}

/** Reads a block directory. Installing its Python packages needs the user's approval. */
export async function readBlockDir(frontend: Frontend, dir: string, kind?: BlockKind): Promise<BlockDirectory> {
  const approve = async (real: string): Promise<void> => await approveBuild(frontend, real, 'packages')
  return await readBlockWithPackages(dir, kind, frontend.say, approve)
}
