import type { Hardware } from '../../model/machine.ts'
import { builtProgram } from '../../util/program-files.ts'
import { runFile } from '../../util/run-file.ts'

/** A machine with score 1000, about a server core of 2021. */
const REFERENCE = { hashMiBPerS: 600, floatStepsPerUs: 200 }
/** Benchmark timeout. It takes a third of a second on an idle machine. */
const TIMEOUT_MS = 20_000
/** Serializes benchmarks, so that nodes in one process do not skew each other's scores. */
let previousRun: Promise<unknown> = Promise.resolve()
/** Version of the benchmark. Scores of different versions do not compare. */
const BENCHMARK_VERSION = 1

/**
 * Single-core score from SHA-256 and floating-point throughput; the reference machine scores 1000. Coordinators use it
 * only until they have measured chunk times. Rejects on failure or abort.
 */
export async function measureSpeed(signal: AbortSignal): Promise<number> {
  const options = { signal, timeout: TIMEOUT_MS, env: {}, killSignal: 'SIGKILL' } as const
  const response = previousRun.then(
    async () => await runFile(process.execPath, [builtProgram('hardware/speed-process.js')], options)
  )
  previousRun = response.catch(() => undefined)
  const { stdout } = await response
  return scoreOf(JSON.parse(stdout) as typeof REFERENCE)
}

export function scoreOf({ hashMiBPerS, floatStepsPerUs }: typeof REFERENCE): number {
  const score = Math.round(
    1000 * Math.sqrt(((hashMiBPerS / REFERENCE.hashMiBPerS) * floatStepsPerUs) / REFERENCE.floatStepsPerUs)
  )
  if (!Number.isSafeInteger(score) || score < 1)
    throw new Error(`the benchmark gave ${hashMiBPerS} MiB/s and ${floatStepsPerUs} steps per µs`)
  return score
}

export function speedKey({ cpuModel, arch }: Pick<Hardware, 'cpuModel' | 'arch'>): string {
  return `${BENCHMARK_VERSION} ${arch} ${cpuModel} node ${process.versions.node}`
}
