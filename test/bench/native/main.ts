import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import buildWhenChanged from '../../support/build.ts'
import { type Line, NotMeasured, tableLine } from './lines.ts'

interface Row {
  /** Label used if the row cannot be measured. */
  readonly what: string
  readonly goal: string
  /** Timeout. */
  readonly limitS: number
  readonly measure: () => Promise<readonly Line[]>
}

/** Each row runs in its own process, so a failure or hang does not affect the others. */
const ROWS: Readonly<Record<string, Row>> = {
  table: {
    what: 'Python group-by sum of a 150 MB table, against GNU parallel',
    goal: 'at most 1.15',
    limitS: 120,
    measure: async () => await (await import('./workloads.ts')).sumTable()
  },
  sweep: {
    what: '200-point Python sweep, against GNU parallel',
    goal: 'at most 1.15',
    limitS: 180,
    measure: async () => await (await import('./workloads.ts')).sweepPoints()
  },
  contained: {
    what: 'the same sweep in containers',
    goal: 'at most 1.25',
    limitS: 180,
    measure: async () => await (await import('./workloads.ts')).sweepInContainers()
  },
  pictures: {
    what: '300 images resized with ImageMagick, against GNU parallel',
    goal: 'at most 1.15',
    limitS: 180,
    measure: async () => await (await import('./workloads.ts')).resizeImages()
  },
  noop: {
    what: 'no-op throughput relative to Ray and Dask',
    goal: 'at least 3 and 5',
    limitS: 150,
    measure: async () => await (await import('./noop-peers.ts')).compareNoops()
  },
  container: {
    what: 'CPU overhead of a warm container task',
    goal: 'at most 40 ms',
    limitS: 120,
    measure: async () => await (await import('./container.ts')).warmContainer()
  },
  input: {
    what: 'time to first chunk, 2 GB table',
    goal: 'half of release 0.3',
    limitS: 180,
    measure: async () => await (await import('./large-input.ts')).largeInput()
  },
  machines: {
    what: 'speedup on two machines',
    goal: 'at least 1.8',
    limitS: 240,
    measure: async () => await (await import('./two-machines.ts')).twoMachines()
  },
  million: {
    what: 'cost of a chunk in a job of 1,000,000',
    goal: 'at most 1.2',
    limitS: 300,
    measure: async () => await (await import('./many-chunks.ts')).manyChunks()
  },
  crowd: {
    what: 'cost of a chunk with 1,000 workers connected',
    goal: 'at most 2',
    limitS: 480,
    measure: async () => await (await import('./many-workers.ts')).manyWorkers()
  },
  pool: {
    what: 'cost of a chunk with 10,000 simulated workers',
    goal: 'at most 2',
    limitS: 240,
    measure: async () => (await import('./simulated-pool.ts')).simulatedPools()
  }
}

/** Timeout for all rows together. */
const LIMIT_S = 20 * 60
const PROGRAM = fileURLToPath(new URL('../main.ts', import.meta.url))
const ALONE = '--alone'

/**
 * Prints goals and measurements for typical workloads as a Markdown table.
 * @param wanted row names; default: all
 */
export async function benchNative(wanted: readonly string[]): Promise<void> {
  const [first = '', name = ''] = wanted
  if (first === ALONE) return await measureAlone(name)
  const unknown = wanted.find(name => !(name in ROWS))
  if (unknown !== undefined)
    throw new Error(
      `there is no row ${unknown}; choose of these, or name none for all: ${Object.keys(ROWS).join(', ')}`
    )
  buildWhenChanged()
  console.log('| benchmark | goal | measured |\n|---|---|---|')
  const end = performance.now() + 1000 * LIMIT_S
  for (const [name, row] of Object.entries(ROWS)) {
    if (wanted.length > 0 && !wanted.includes(name)) continue
    // Explicitly selected rows may use the whole time budget.
    const limitS = Math.min(wanted.length > 0 ? Infinity : row.limitS, (end - performance.now()) / 1000)
    for (const line of await measureInChild(name, row, limitS)) console.log(tableLine(line))
  }
}

type Answer = { readonly lines: readonly Line[] } | { readonly why: string; readonly failed: boolean }

async function measureInChild(name: string, { what, goal }: Row, limitS: number): Promise<readonly Line[]> {
  const unmeasured = (why: string): readonly Line[] => [{ what, goal, why }]
  if (limitS < 1) return unmeasured(`the ${LIMIT_S / 60} minutes were over; "npm run bench native ${name}" measures it`)
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-bench-'))
  // Use a new process group so that all descendants can be killed.
  const child = fork(PROGRAM, ['native', ALONE, name], { detached: true, env: { ...process.env, TMPDIR: dir } })
  const timer = setTimeout(() => {
    killGroup(child)
  }, 1000 * limitS)
  try {
    const gone = once(child, 'exit').then(() => undefined)
    const answered = once(child, 'message').then(([answer]) => answer as Answer)
    const answer = await Promise.race([answered, gone])
    await gone
    if (answer === undefined) {
      process.exitCode = 1
      return unmeasured(`it did not end within ${Math.round(limitS)} s, or broke off`)
    }
    if ('lines' in answer) return answer.lines
    if (answer.failed) process.exitCode = 1
    return unmeasured(answer.why)
  } finally {
    clearTimeout(timer)
    killGroup(child)
    await removeWithRetries(dir)
  }
}

function killGroup({ pid }: ChildProcess): void {
  try {
    if (pid !== undefined) process.kill(-pid, 'SIGKILL')
  } catch {
    // The group has already exited.
  }
}

/** Retries, because nodes keep writing until they notice that their parent has exited. */
async function removeWithRetries(dir: string): Promise<void> {
  for (let tries = 0; existsSync(dir); tries++)
    await rm(dir, { recursive: true, force: true, maxRetries: 5, retryDelay: 200 }).catch((error: unknown) => {
      if (tries > 20) throw error
    })
}

async function measureAlone(name: string): Promise<void> {
  process.once('disconnect', () => {
    process.kill(-process.pid, 'SIGKILL')
  })
  const answer = await (ROWS[name]?.measure() ?? Promise.reject(new Error(`there is no row ${name}`))).then(
    (lines): Answer => ({ lines }),
    (error: unknown): Answer => {
      if (!(error instanceof NotMeasured)) console.error(error)
      return { why: error instanceof Error ? error.message : String(error), failed: !(error instanceof NotMeasured) }
    }
  )
  await new Promise(resolve => process.send?.(answer, resolve))
  process.exit()
}
