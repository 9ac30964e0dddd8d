import { chmod, readFile, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import type { Mount } from '../task-dirs.ts'

const CPU_INFO = '/proc/cpuinfo'
/** `sysconf(_SC_NPROCESSORS_ONLN)` reads this. `possible` stays, since it bounds the numbers of CPUs. */
const ONLINE = '/sys/devices/system/cpu/online'

/**
 * Mounts that show a pinned container only its own CPUs. Programs that count the machine's would start a thread for
 * each, and those may spin while they wait for one another.
 * @param dir where the files are written
 * @param cpus a list such as "2,3"
 */
export async function cpuMounts(dir: string, cpus: string | undefined): Promise<Mount[]> {
  if (cpus === undefined) return []
  const numbers = cpus.split(',').sort((a, b) => Number(a) - Number(b))
  const isShown = (paragraph: string): boolean => {
    const [, number] = /^processor\s*: (\d+)$/m.exec(paragraph) ?? []
    return number === undefined || numbers.includes(number)
  }
  const paragraphs = (await readFile(CPU_INFO, 'utf8')).split(/(?<=\n\n)/)
  const contents = { [CPU_INFO]: paragraphs.filter(isShown).join(''), [ONLINE]: `${numbers.join()}\n` }
  const mounts: Mount[] = []
  for (const [target, content] of Object.entries(contents)) {
    const host = join(dir, `.${basename(target)}`)
    await writeFile(host, content)
    await chmod(host, 0o644)
    mounts.push({ host, target, writable: false })
  }
  return mounts
}
