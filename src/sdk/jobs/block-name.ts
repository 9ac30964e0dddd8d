import { lstat, stat } from 'node:fs/promises'
import type { Frontend } from '../frontend.ts'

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
