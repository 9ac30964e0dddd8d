import { readFile } from 'node:fs/promises'

/** A line of proc(5) mountinfo for FUSE: where it is mounted, and its options. */
const OF_FUSE = /^(?:\S+ ){4}(\S+) .* - fuse(?:blk)?(?:\.\S+)? .* (\S+)$/gm

/**
 * The folders at which Linux lets no user in but the one who has mounted them, as by sshfs. Their owners and modes are
 * those of another machine, and may well say that all can read.
 */
export async function closedMounts(): Promise<ReadonlySet<string>> {
  const mounts = await readFile('/proc/self/mountinfo', 'utf8').catch(() => '')
  const closed = [...mounts.matchAll(OF_FUSE)].filter(
    ([, , options = '']) => !options.split(',').includes('allow_other')
  )
  const sign = (_: string, code: string): string => String.fromCharCode(Number.parseInt(code, 8))
  return new Set(closed.map(([, folder = '']) => folder.replaceAll(/\\([0-7]{3})/g, sign)))
}
