import { spawn } from 'node:child_process'
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { availableParallelism, tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { Api, ended } from '../../support/nodes.ts'
import { endOf } from '../../support/command.ts'
import { builtRelease, cliOf, environmentIn, mainOf, ROOT } from '../../upgrade/releases.ts'
import { medianRun } from '../measurement.ts'
import { writePythonApp, writeTable } from './workloads.ts'
import { atMost, type Line } from './lines.ts'

const BYTES = 2e9

/** Counts the rows of its chunk, without holding it in memory. */
const COUNT = `import json, os
rows = 0
with open(os.path.join(os.environ["TASK_DIR"], "data.bin"), "rb") as data:
    while part := data.read(1 << 20):
        rows += part.count(b"\\n")
with open(os.path.join(os.environ["TASK_RESULTS_DIR"], "rows.json"), "w") as out:
    json.dump({"rows": rows}, out)
`

/** Chunks to wait for, out of about 30. The rest add no information. */
const CHUNKS = 4

/** Measures the time to the first running chunk beside release 0.3, and peak memory until a few chunks are done. */
export async function largeInput(): Promise<readonly Line[]> {
  const release = await builtRelease('1d3daaf0')
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-input-'))
  try {
    await writePythonApp(dir, 'count-rows', COUNT)
    await writeTable(join(dir, 'large.csv'), BYTES)
    const pair = async () => ({ own: await startJob(ROOT, dir), released: await startJob(release, dir) })
    const { own, released } = await medianRun(pair, run => run.own.runsS / run.released.runsS)
    const { submittedS, scannedS, runsS, name, mib } = own
    const seen =
      `${runsS.toFixed(1)} s to ${released.runsS.toFixed(1)} s: ` +
      `submitted at ${submittedS.toFixed(1)} s, scanned at ${scannedS.toFixed(1)} s`
    return [
      atMost(0.5, '', 'time to first chunk, 2 GB table, relative to release 0.3', runsS / released.runsS, seen),
      atMost(400, ' MiB', 'peak memory of any process', mib, `${mib.toFixed(0)} MiB, ${name}`)
    ]
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

/** Runs the beginning of the job on a new cluster of an installation. */
async function startJob(installation: string, dir: string) {
  const cli = cliOf(installation, dir)
  await cli(`cluster up --workers ${availableParallelism()}`)
  const watch = new MemoryWatch(dir)
  try {
    const api = await Api.of(join(dir, 'home/cluster/coordinator'))
    const line = 'job run --app count-rows --partitioner rows --assembler sum --input large.csv --out rows --overwrite'
    const startedAt = performance.now()
    const command = spawn(process.execPath, [mainOf(installation), ...line.split(' ')], {
      cwd: dir,
      env: environmentIn(join(dir, 'home'))
    })
    const end = endOf(command)
    const broken = end.then(({ code, stderr }) => {
      throw new Error(`the job ended with ${String(code)}: ${stderr}`)
    })
    const times = await Promise.race([broken, firstRun(api, () => (performance.now() - startedAt) / 1000)])
    broken.catch(() => undefined)
    command.kill('SIGKILL')
    await end
    return { ...times, ...(await watch.end()) }
  } finally {
    await watch.end()
    await cli('cluster down')
  }
}

interface Job {
  readonly id: string
  readonly run: { readonly state: string; readonly chunks: { readonly active: number; readonly done: number } } | null
}

/** When the only job of a coordinator was submitted and scanned, and when its first chunk ran. Waits for a few more. */
async function firstRun(
  api: Api,
  seconds: () => number
): Promise<{ submittedS: number; scannedS: number; runsS: number }> {
  let submittedS: number | undefined
  let scannedS: number | undefined
  let runsS: number | undefined
  for (;;) {
    const { data: jobs } = (await api.call('GET', '/v1/computing/jobs')) as { data: Job[] }
    const run = jobs[0]?.run
    if (run !== undefined && run !== null) {
      submittedS ??= seconds()
      if (run.state !== 'PARTITIONING') scannedS ??= seconds()
      if (run.chunks.active > 0 || run.chunks.done > 0) runsS ??= seconds()
      if (scannedS !== undefined && runsS !== undefined && run.chunks.done >= CHUNKS)
        return { submittedS, scannedS, runsS }
      if (ended(run)) throw new Error(`the job ended ${run.state}`)
    }
    await delay(50)
  }
}

const POLL_MS = 200

/** Tracks the peak RSS of every process that uses a directory. */
class MemoryWatch {
  readonly #peaks = new Map<string, number>()
  readonly #stop = new AbortController()
  readonly #watching: Promise<void>

  constructor(dir: string) {
    this.#watching = this.#watch(dir)
  }

  /** Stops sampling and returns the process with the highest peak. */
  async end(): Promise<{ readonly name: string; readonly mib: number }> {
    this.#stop.abort()
    await this.#watching
    const [[name, mib] = ['none', 0]] = [...this.#peaks].sort(([, a], [, b]) => b - a)
    return { name, mib }
  }

  async #watch(dir: string): Promise<void> {
    while (!this.#stop.signal.aborted) {
      for (const pid of await readdir('/proc')) {
        if (!/^\d+$/.test(pid) || Number(pid) === process.pid) continue
        const [command, environment, status] = await Promise.all(
          ['cmdline', 'environ', 'status'].map(
            async file => await readFile(`/proc/${pid}/${file}`, 'utf8').catch(() => '')
          )
        )
        if (!`${command} ${environment}`.includes(dir)) continue
        const peak = Number(/VmHWM:\s+(\d+) kB/.exec(status ?? '')?.[1] ?? 0) / 1024
        const words = (command ?? '').split('\0')
        const name = words.find(word => /^(coordinator|worker|job)$/.test(word)) ?? words[0]?.split('/').at(-1) ?? ''
        this.#peaks.set(name, Math.max(peak, this.#peaks.get(name) ?? 0))
      }
      await delay(POLL_MS)
    }
  }
}
