import { readFileSync } from 'node:fs'

const KIB = 1024
const MOST_FILES_SHARE = 3 / 4

/** Parts of `/proc/meminfo` that are free, belong to programs and files, or were set aside for other purposes. */
const OTHERS = /^(?:MemFree|Active|Inactive|Unevictable|SReclaimable|PageTables|Hugetlb|Balloon):\s+(\d+)/gm
/** Pages of `/proc/zoneinfo` that it names nowhere: free ones that each core keeps, and those of compressed swap. */
const OTHER_PAGES = /^\s+(?:count:|nr_zspages)\s+(\d+)/gm
/** ZFS keeps files in memory by itself. */
const ZFS_BYTES = /^size\s+\d+\s+(\d+)/gm

/**
 * Memory that the kernel has for itself, bytes; 0 where the system does not tell. No figure has all of it, so it is
 * what remains of the whole.
 */
export function kernelBytes(read: (path: string) => string = kernelText): number {
  const [memory, zones] = [read('/proc/meminfo'), read('/proc/zoneinfo')]
  // pages have other sizes on some machines, and both files tell the size of this process
  const [kib, pages] = [sum(read('/proc/self/status'), /^VmSize:\s+(\d+)/gm), sum(read('/proc/self/statm'), /^(\d+)/g)]
  const pageKiB = 2 ** Math.round(Math.log2(kib / pages))
  const pageBytes = (Number.isFinite(pageKiB) ? pageKiB : 0) * KIB
  return (
    (sum(memory, /^MemTotal:\s+(\d+)/gm) - sum(memory, OTHERS)) * KIB -
    sum(zones, OTHER_PAGES) * pageBytes -
    sum(read('/proc/spl/kstat/zfs/arcstats'), ZFS_BYTES)
  )
}

/**
 * Whether the kernel is near a limit that is one for all containers and the machine, and far below its memory: that for
 * open files, or half way from where it begins to save on TCP or UDP to where their connections stand still.
 */
export function isKernelNearLimit(read: (path: string) => string = kernelText): boolean {
  const [files = 0, , mostFiles = Infinity] = read('/proc/sys/fs/file-nr').split(/\s+/).map(Number)
  if (files > mostFiles * MOST_FILES_SHARE) return true
  const used = read('/proc/net/sockstat')
  return ['tcp', 'udp'].some(protocol => {
    const [, saves = Infinity, most = Infinity] = read(`/proc/sys/net/ipv4/${protocol}_mem`).split(/\s+/).map(Number)
    return sum(used, new RegExp(`^${protocol}:.* mem (\\d+)`, 'gim')) > (saves + most) / 2
  })
}

function sum(text: string, numbers: RegExp): number {
  return [...text.matchAll(numbers)].reduce((all, [, number]) => all + Number(number), 0)
}

/** Empty where it cannot be read. */
export function kernelText(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
