import { access, constants, readdir, readFile, realpath, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type { DeviceNode } from '../../../model/gpu.ts'

/** Where a path below /dev, /proc, /sys or a CDI directory is read. The variable selects a tree of stand-ins. */
export function inGpuRoot(path: string): string {
  return join(process.env['NIGHTSHIFT_GPU_ROOT'] ?? '/', path)
}

export async function entriesOrNone(directory: string): Promise<string[]> {
  return (await readdir(directory).catch(() => [])).sort()
}

export async function textOrEmpty(path: string): Promise<string> {
  return await readFile(path, 'utf8').catch(() => '')
}

/** Undefined unless it is a character device that this user may read and write. */
export async function usableNode(path: string, source = path): Promise<DeviceNode | undefined> {
  try {
    const hostPath = await realpath(inGpuRoot(source))
    await access(hostPath, constants.R_OK | constants.W_OK)
    const stats = await stat(hostPath)
    if (!stats.isCharacterDevice()) return undefined
    return { path, hostPath, ...((stats.mode & 0o006) === 0o006 ? {} : { group: stats.gid }) }
  } catch {
    return undefined
  }
}
