import { readFile } from 'node:fs/promises'

export interface MountPoint {
  /** the folder of the file system that is mounted */
  readonly root: string
  /** the mount point */
  readonly at: string
  readonly type: string
  /** those of the file system */
  readonly options: readonly string[]
}

/** What is mounted where; nothing elsewhere than on Linux. */
export async function readMounts(file = '/proc/self/mountinfo'): Promise<readonly MountPoint[]> {
  const lines = (await readFile(file, 'utf8').catch(() => '')).split('\n').filter(line => line !== '')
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

/**
 * The folders at which Linux lets no user in but the one who has mounted them, as by sshfs. Their owners and modes are
 * those of another machine, and may well say that all can read.
 */
export async function closedMounts(): Promise<ReadonlySet<string>> {
  const ofFuse = (await readMounts()).filter(({ type }) => /^fuse(blk)?($|\.)/.test(type))
  return new Set(ofFuse.filter(({ options }) => !options.includes('allow_other')).map(({ at }) => at))
}
