import { SeededRandom } from '../random.ts'
import type { SeedResult } from '../world/run-seed.ts'
import { Stats } from '../world/stats.ts'
import { Trace } from '../world/trace.ts'
import { must, Violation } from '../world/violation.ts'
import { SECOND, simulateCommandJob } from './command-job.ts'

/** The largest is scheduled as a large pool. */
const POOL_SIZES = [1, 2, 3, 8, 40]
const FAULTS = ['cut', 'cut', 'connect', 'connect', 'connect', 'kill', 'restart', 'none', 'none', 'none'] as const
const STEPS_MS = [100, SECOND, SECOND, SECOND, SECOND, 5 * SECOND, 60 * SECOND, 3600 * SECOND]

type Job = ReturnType<typeof simulateCommandJob>

/** Runs one seed's command job: with faults, then without, until every command is committed. */
export function runCommandSeed(seed: number, print?: (line: string) => void): SeedResult {
  const random = new SeededRandom(seed)
  const below = (limit: number): number => Math.floor(random.fraction() * limit)
  const pick = <T>(choices: readonly T[]): T => choices[below(choices.length)]!
  const spec = { inPlace: below(4) === 0, lockstep: below(4) === 0, ...(below(3) === 0 && { parallel: 1 + below(12) }) }
  const longest = pick([2, 10, 30])
  const seconds = Array.from({ length: 1 + below(120) }, () => 1 + below(longest))
  const names = Array.from({ length: pick(POOL_SIZES) }, (_, i) => (i === 0 ? 'local' : `worker${i}`))
  const trace = new Trace(print)
  const stats = new Stats()
  let events = 0
  const record = (line: string): void => {
    events++
    trace.add(line)
  }
  const job = simulateCommandJob(spec, seconds, names, record)
  const result = (): SeedResult => ({ seed, digest: trace.digest(), events, virtualMs: job.now(), stats })
  try {
    for (let steps = below(200); steps > 0 && job.committed.size < seconds.length; steps--) {
      const fault = pick(FAULTS)
      const worker = pick(job.workers)
      record(`${job.now()} fault: ${fault}, ${worker.name}`)
      stats.count(`fault ${fault}`)
      if (fault === 'cut') job.disconnect(worker)
      if (fault === 'connect') job.connect(worker)
      if (fault === 'kill') job.kill(worker)
      if (fault === 'restart') job.restartCoordinator()
      job.step(pick(STEPS_MS))
    }
    job.workers.forEach(job.connect)
    job.finish()
    checkEnd(job, seconds.length, spec.inPlace)
    return result()
  } catch (error) {
    const { invariant, message } =
      error instanceof Violation ? error : new Violation('the scheduler does not throw', String((error as Error).stack))
    return { ...result(), violation: { invariant, what: message, event: events, recent: trace.recent() } }
  }
}

function checkEnd({ committed, workers, starts }: Job, total: number, isInPlace: boolean): void {
  must(committed.size === total, 'every command ends', () => `${committed.size} of ${total}`)
  for (const { name, running, finished } of workers)
    must(running.length + finished.size === 0, 'workers keep nothing of an ended job', () => name)
  const repeated = starts.filter((seq, i) => starts.indexOf(seq) !== i)
  const failed = [...committed.values()].filter(({ exitCode }) => exitCode !== 0).map(({ seq }) => seq)
  if (isInPlace) must(repeated.length === 0, 'an in-place command starts once', () => repeated.join())
  else must(failed.length === 0, 'faults fail no command', () => failed.join())
}
