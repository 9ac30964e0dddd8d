import { readFile } from 'node:fs/promises'
import { tryReadText } from '../util/try-read.ts'

const MOUNT_TABLE = '/proc/self/mountinfo'

export interface MountPoint {
  /** the mounted directory within its file system */
  readonly root: string
  /** the mount point */
  readonly at: string
  readonly type: string
  /** superblock options */
  readonly options: readonly string[]
}

/** The mount table; empty except on Linux. */
export async function readMounts(file = MOUNT_TABLE): Promise<readonly MountPoint[]> {
  return parseMounts(await readFile(file, 'utf8').catch(() => ''))
}

export function mountPoints(): readonly string[] {
  return parseMounts(tryReadText(MOUNT_TABLE) ?? '').map(({ at }) => at)
}

function parseMounts(table: string): MountPoint[] {
  const lines = table.split('\n').filter(line => line !== '')
  // each line has: id, parent, device, root, mount point, …, "-", type, source, options
  return lines.map(line => {
    const fields = line.split(' ')
    const [, , , root = '', at = ''] = fields
    const [type = '', , options = ''] = fields.slice(fields.indexOf('-') + 1)
    return { root: unescaped(root), at: unescaped(at), type, options: options.split(',') }
  })
}

function unescaped(path: string): string {
  return path.replaceAll(/\\([0-7]{3})/g, (_, code: string) => String.fromCharCode(Number.parseInt(code, 8)))
}
