// `npm run bench open [busy] [latency] [months]`. The first two need root, to give volunteers hosts of their own.
import { execFile } from 'node:child_process'
import { cp, readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { Nightshift } from '../../src/index.ts'
import type { ResultPage } from '../../src/model/open-job.ts'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import { endOf } from '../support/command.ts'
import { type StartedNode, startNode } from '../support/nodes.ts'
import { installRequirements } from '../support/python.ts'
import { UserMachines } from '../support/user-machines.ts'
import { VolunteerPool } from '../support/volunteers.ts'
import { compileWat, NOOP, pushWasm } from '../support/wasm.ts'
import { ROOT } from '../upgrade/releases.ts'
import { type Measurement, median, printMeasurements } from './measurement.ts'
import { SmallCluster } from './small-chunks.ts'

const run = promisify(execFile)
const SCALE = Number(process.env['NIGHTSHIFT_BENCH_SCALE'] ?? 1)

export async function benchOpenJobs(names: readonly string[]): Promise<void> {
  const wants = (name: string): boolean => names.length === 0 || names.includes(name)
  if (wants('busy') || wants('latency')) {
    const machines = await UserMachines.make()
    try {
      const pool = await VolunteerPool.start(machines)
      await pool.add(['native', 'native', 'native', 'native'])
      await pool.importBusybox()
      if (wants('busy')) printMeasurements([await busySlots(pool)])
      if (wants('latency')) printMeasurements(await latencies(pool))
    } finally {
      await machines.close()
    }
  }
  if (wants('months')) printMeasurements(await growth())
}

/** The tasks only sleep, so that two cores can stand for a pool. The kernel's process list tells which of them run. */
const SLEEPER = /^(busybox\0)?sleep\0\d+\.007\0$/

async function sleepers(): Promise<number> {
  const pids = (await readdir('/proc')).filter(name => /^\d+$/.test(name))
  const counts = async (pid: string): Promise<boolean> =>
    SLEEPER.test(await procFile(pid, 'cmdline')) && (await runsOnWorker(pid))
  return (await Promise.all(pids.map(counts))).filter(Boolean).length
}

async function procFile(pid: string, name: string): Promise<string> {
  return await readFile(`/proc/${pid}/${name}`, 'utf8').catch(() => '')
}

/** The coordinator runs tasks too, to check them, but they fill no volunteer's slot. */
async function runsOnWorker(pid: string): Promise<boolean> {
  if ((await procFile(pid, 'cmdline')).includes('main.js\0worker\0')) return true
  const parent = /^PPid:\s+([1-9]\d*)/m.exec(await procFile(pid, 'status'))?.[1]
  return parent !== undefined && (await runsOnWorker(parent))
}

async function busySlots(pool: VolunteerPool): Promise<Measurement> {
  const { machines } = pool
  const slots = (await pool.workers()).reduce((sum, worker) => sum + worker.slots, 0)
  const trials = Math.ceil(10 * SCALE) * slots
  await cp(join(ROOT, 'examples/tuning/lab'), machines.path('lab'), { recursive: true })
  await cp(join(ROOT, 'test/bench/tuning-rounds.py'), machines.path('lab/rounds.py'))
  await installRequirements(machines.path('lab/requirements.txt'), machines.path('packages'))
  // a trial's width is 3 to 30, so it takes 5 to 50 s. The best width is 12
  await pool.writeApp(
    'nap',
    `width=$(sed 's/.*"width": \\([0-9]*\\).*/\\1/' "$TASK_DIR/data.bin")
    sleep $((width * 5 / 3)).007
    echo $(((width - 12) * (width - 12))) >"$TASK_RESULTS_DIR/loss"`
  )
  /** From the first task until the script has asked for its last trial. */
  const busyShare = async (script: string, out: string, options: string): Promise<number> => {
    const env = 'NIGHTSHIFT_TRUSTED_FOLDERS=$PWD PYTHONPATH=packages:../program/python/src'
    const child = machines.start(`${env} exec ${machines.python} -B lab/${script} ./nap ${out} ${options}`)
    const ended = endOf(child)
    const samples: number[] = []
    for (let asked = 0; asked < trials && child.exitCode === null; await delay(200)) {
      const busy = await sleepers()
      if (busy > 0 || samples.length > 0) samples.push(busy)
      const text = await readFile(machines.path(out, 'trials.json'), 'utf8').catch(() => '{"trials":[]}')
      asked = (JSON.parse(text) as { trials: unknown[] }).trials.length
    }
    const { code, stderr } = await ended
    if (code !== 0) throw new Error(stderr)
    return samples.reduce((sum, busy) => sum + busy, 0) / samples.length / slots
  }
  const open = await busyShare('main.py', 'open', `--trials ${trials}`)
  const rounds = await busyShare('rounds.py', 'rounds', `${trials} ${slots}`)
  return {
    name: `busy slots under the Optuna loop: ${slots} slots of four new volunteers, ${trials} trials of 5 to 50 s`,
    value: `${(100 * open).toFixed(1)} %`,
    baseline: `95 %; then in rounds of ${slots} trials, each a job: ${(100 * rounds).toFixed(1)} %`,
    ratio: open / 0.95,
    goal: 1
  }
}

/** Acceptance has no outside sign, so the second figure starts earlier: at the end of a task that needs no check. */
async function latencies(pool: VolunteerPool): Promise<readonly Measurement[]> {
  const { machines } = pool
  await pool.writeApp('blink', 'sleep 1.007')
  await machines.output('mkfifo keys')
  const child = machines.start(`cat >script.mjs <<'END'
    import { createReadStream } from 'node:fs'
    import { createInterface } from 'node:readline'
    import { connect } from '../program/dist/index.js'
    const job = await (await connect()).open({ name: 'blink', app: './blink', config: { replicas: 1 } })
    for await (const key of createInterface(createReadStream('keys', { flags: 'r+' }))) {
      const addedAt = Date.now()
      await job.add('', { key })
      await job.next()
      console.log(addedAt, Date.now())
    }\nEND
    NIGHTSHIFT_TRUSTED_FOLDERS=$PWD exec node script.mjs`)
  child.stderr?.pipe(process.stderr)
  const [toStart, toScript]: [number[], number[]] = [[], []]
  // the first one brings the image, and the last one comes after all bids have expired
  for (const [key, idleS] of [0, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 70 * SCALE].entries()) {
    await delay(idleS * 1000)
    const line = new Promise<Buffer>(resolve => child.stdout?.once('data', resolve))
    await machines.output(`echo ${key} >keys`)
    while ((await sleepers()) === 0) await delay(10)
    const startedAt = Date.now()
    while ((await sleepers()) > 0) await delay(10)
    const endedAt = Date.now()
    const [addedAt = NaN, seenAt = NaN] = String(await line)
      .split(' ')
      .map(Number)
    if (key === 0) continue
    toStart.push(startedAt - addedAt)
    toScript.push(seenAt - endedAt)
  }
  child.kill()
  const rows = { 'from add to the start on an idle volunteer': toStart, "from a task's end to the script": toScript }
  return Object.entries(rows).map(([name, times]) => ({
    name,
    value: `median ${median(times)} ms, at most ${Math.max(...times)} ms of ${times.length}`,
    baseline: '1 s',
    ratio: 1000 / Math.max(...times),
    goal: 1
  }))
}

interface Footprint {
  readonly memoryMiB: number
  readonly diskMiB: number
  readonly unmirroredMiB: number
}

/** Own workers leave next to nothing in the ledger. Each chunk has an input of its own. */
async function growth(): Promise<readonly Measurement[]> {
  const [few, many] = [20_000 * SCALE, 200_000 * SCALE]
  const [before, after] = [await footprintAfter(few), await footprintAfter(many)]
  const names = { memoryMiB: 'memory', diskMiB: 'disk', unmirroredMiB: "disk without the ledger's mirror" }
  return (['memoryMiB', 'diskMiB', 'unmirroredMiB'] as const).map(figure => ({
    name: `coordinator's ${names[figure]} after ${many} consumed chunks`,
    value: `${after[figure].toFixed(0)} MiB`,
    baseline: `${before[figure].toFixed(0)} MiB after ${few}, which it may be twice of`,
    ratio: (2 * before[figure]) / after[figure],
    goal: 1
  }))
}

async function footprintAfter(chunks: number): Promise<Footprint> {
  const cluster = await SmallCluster.start()
  let restarted: StartedNode | undefined
  try {
    const { dataDir, process: child } = cluster.coordinator
    const app = await pushWasm(cluster.api, 'noop', await compileWat(NOOP))
    await feed(await findCoordinator(dataDir), app, chunks)
    const status = await readFile(`/proc/${child.pid ?? 0}/status`, 'utf8')
    // A restart stands for the 20 minutes in which released content is collected.
    await cluster.coordinator.stop()
    restarted = await startNode('coordinator', dataDir)
    await untilIdle(restarted)
    const mebibytes = async (dir: string): Promise<number> =>
      Number.parseInt((await run('du', ['-sk', dir])).stdout) / 1024
    const [diskMiB, mirrorMiB] = [await mebibytes(dataDir), await mebibytes(join(dataDir, 'mirror'))]
    if (process.env['NIGHTSHIFT_BENCH_DETAILS']) console.log((await run('du', ['-k', dataDir])).stdout)
    return { memoryMiB: Number(/VmRSS:\s+(\d+)/.exec(status)?.[1]) / 1024, diskMiB, unmirroredMiB: diskMiB - mirrorMiB }
  } finally {
    await restarted?.stop()
    await cluster.close()
  }
}

async function feed(client: Nightshift, app: string, chunks: number): Promise<void> {
  const { id } = await client.open({ name: 'months', app, config: { estimate: 0.002, budget: '1000' } })
  for (let [added, cursor] = [0, 0]; cursor < chunks;) {
    const keys = Array.from({ length: Math.min(chunks, cursor + 1000) - added }, () => `trial-${added++}`)
    await client.jobs.add(
      id,
      keys.map(key => ({ key, data: Buffer.from(key.repeat(10)).toString('base64') }))
    )
    await delay(100)
    ;({ cursor } = await client.get<ResultPage>(`/v1/computing/jobs/${id}/result-events?wait=10&after=${cursor}`))
    await client.jobs.consume(id, cursor)
  }
}

async function untilIdle({ process: { pid = 0 } }: StartedNode): Promise<void> {
  const ticks = async (): Promise<number> => Number((await readFile(`/proc/${pid}/stat`, 'utf8')).split(' ')[13])
  for (let before = -Infinity; (await ticks()) - before > 20; await delay(20_000)) before = await ticks()
}
