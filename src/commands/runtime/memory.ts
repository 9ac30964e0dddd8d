import { processFile } from '../../runtime/processes.ts'
import { runFile } from '../../util/run-file.ts'

/**
 * Memory of these processes, without cached files. Pages that they share count once, but that takes a walk of their
 * page tables, so it is done only if the plain sum exceeds `thresholdMiB`. Without /proc it is the sum of RSS.
 */
export async function measureMemoryMiB(pids: readonly number[], thresholdMiB: number): Promise<number> {
  if (process.platform !== 'linux') {
    const { stdout } = await runFile('ps', ['-o', 'rss=', '-p', pids.join()]).catch(() => ({ stdout: '' }))
    return sumMiB(stdout, /(\d+)/g)
  }
  const read = async (file: string): Promise<string> =>
    (await Promise.all(pids.map(async pid => await processFile(pid, file)))).join('\n')
  const resident = sumMiB(await read('status'), /^(?:RssAnon|RssShmem|VmSwap):\s+(\d+)/gm)
  if (resident <= thresholdMiB || pids.length === 1) return resident
  const rollup = await read('smaps_rollup')
  return sumMiB(rollup, rollup.includes('Pss_Anon') ? /^(?:Pss_Anon|Pss_Shmem|SwapPss):\s+(\d+)/gm : /^Pss:\s+(\d+)/gm)
}

function sumMiB(text: string, kibibytes: RegExp): number {
  return [...text.matchAll(kibibytes)].reduce((sum, [, size]) => sum + Number(size), 0) / 1024
}

export interface MemoryClaim {
  readonly reservedMiB: number
  /** the reservation is a hard limit */
  readonly isLimit: boolean
  usedMiB: number
}

/** The memory of a worker's commands. One may exceed its reservation for as long as the others leave enough unused. */
export class MemoryPool {
  readonly claims = new Set<MemoryClaim>()
  readonly totalMiB: () => number

  constructor(totalMiB: () => number) {
    this.totalMiB = totalMiB
  }

  mustKill(claim: MemoryClaim): boolean {
    if (claim.usedMiB <= claim.reservedMiB) return false
    return claim.isLimit || [...this.claims].reduce((sum, { usedMiB }) => sum + usedMiB, 0) > this.totalMiB()
  }
}
