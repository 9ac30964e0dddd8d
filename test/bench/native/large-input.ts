import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { Api, ended } from '../../support/nodes.ts'
import { endOf } from '../../support/command.ts'
import { onCluster, writePythonApp, writeTable } from './workloads.ts'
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
const CHUNKS = 8

/** Measures the time to the first running chunk, and peak memory until a few chunks are done. */
export async function largeInput(): Promise<readonly Line[]> {
  return await onCluster(undefined, async (folder, _, cluster) => {
    const { dir } = folder
    await writePythonApp(dir, 'count-rows', COUNT)
    await writeTable(join(dir, 'large.csv'), BYTES)
    const api = await Api.of(cluster.coordinator.dataDir)
    const watch = new MemoryWatch(dir)
    const startedAt = performance.now()
    const command = folder.start([
      ...['job', 'run', '--app', 'count-rows', '--partitioner', 'rows', '--assembler', 'sum'],
      ...['--input', 'large.csv', '--out', 'rows']
    ])
    const end = endOf(command)
    const broken = end.then(({ code, stderr }) => {
      throw new Error(`the job ended with ${String(code)}: ${stderr}`)
    })
    const seconds = (): number => (performance.now() - startedAt) / 1000
    const { submittedS, scannedS, runsS } = await Promise.race([broken, firstRun(api, seconds)])
    const { name, mib } = await watch.end()
    broken.catch(() => undefined)
    command.kill('SIGKILL')
    await end
    return [
      atMost(
        5,
        ' s',
        'time to first chunk, 2 GB table',
        runsS,
        `${runsS.toFixed(1)} s: submitted at ${submittedS.toFixed(1)} s, scanned at ${scannedS.toFixed(1)} s`
      ),
      atMost(400, ' MiB', 'peak memory of any process', mib, `${mib.toFixed(0)} MiB, ${name}`)
    ]
  })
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
