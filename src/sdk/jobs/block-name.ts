import { lstat, stat } from 'node:fs/promises'
import type { Frontend } from '../frontend.ts'

/**
 * Whether the name of a block means a folder. A bare one may mean a pushed or built-in block too, and in /tmp any user
 * can make a folder of that name: their block would get the input.
 */
export async function namesFolder(frontend: Frontend, name: string): Promise<boolean> {
  const entry = await lstat(name).catch(() => undefined)
  if (entry === undefined || (await stat(name).catch(() => undefined))?.isDirectory() !== true) return false
  if (/^\.|[/\\]/.test(name) || [0, process.getuid?.(), (await stat('.')).uid].includes(entry.uid)) return true
  frontend.say(`the folder ${name} here belongs to another user and is not used; if you mean it, write ./${name}`)
  return false
}
