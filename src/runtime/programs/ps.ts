import { runFile } from '../../util/run-file.ts'

export interface ListedProcess {
  readonly pid: number
  readonly parent: number
  /** resident memory, including shared pages */
  readonly bytes: number
  readonly cpuMs: number
}

/** A process and its descendants according to ps(1), for systems without /proc. Empty when it has ended. */
export async function treeFromPs(root: number): Promise<readonly ListedProcess[]> {
  // BSD takes all that follows an "=" for the header, so each column needs its own option
  const args = ['-A', ...['pid', 'ppid', 'rss', 'time'].flatMap(column => ['-o', `${column}=`])]
  const { stdout } = await runFile('ps', args, { env: { PATH: '/bin:/usr/bin', LC_ALL: 'C' }, cwd: '/' })
  const all = stdout
    .trim()
    .split('\n')
    .map(parsePsLine)
    .filter(({ pid }) => pid > 0)
  const tree = all.filter(({ pid }) => pid === root)
  for (const { pid } of tree) tree.push(...all.filter(({ parent }) => parent === pid))
  return tree
}

/** The time is [DD-]HH:MM:SS in POSIX, and MM:SS.cc on macOS. */
export function parsePsLine(line: string): ListedProcess {
  const [pid, parent, kib, time = ''] = line.trim().split(/\s+/)
  const [seconds = 0, minutes = 0, hours = 0, days = 0] = time.split(/[-:]/).map(Number).reverse()
  const cpuMs = Math.round((((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000)
  return { pid: Number(pid), parent: Number(parent), bytes: Number(kib) * 1024, cpuMs }
}
