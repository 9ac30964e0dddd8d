// Half a year of a lab with nobody watching: `npm run bench half-year [DAYS [VOLUNTEERS]]`.
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { cp, mkdtemp, readdir, readFile, rename, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { postedTo } from '../../../src/coordinator/billing/receipts.ts'
import { formatByc } from '../../../src/model/bytechip.ts'
import { MIB } from '../../../src/model/units.ts'
import { collectGarbage, heapBytes } from '../../support/memory.ts'
import { startNode } from '../../support/nodes.ts'
import { cliOf, ROOT } from '../../upgrade/releases.ts'
import { Lab } from './lab.ts'
import { ignoreMissing } from '../../../src/util/fallible.ts'

/** Jobs are kept this long, so that the coordinator should grow no further from then on. */
const FIRST_DAYS = 30
/** A start reads the mirror's log, which begins anew about this often. So restarts are sampled on as many days. */
const RESTART_DAYS = 6
const MAX_GROWTH = 1.2
const KIB = 1024
const MAX_DAYS_TO_FINISH = 14

interface Sample {
  readonly day: number
  readonly paidResults: number
  /** what the running coordinator's heap held, and what it holds after a restart */
  readonly heap: { readonly running: number; readonly restarted: number }
  readonly restart: Restart
  /** bytes */
  readonly disk: { readonly all: number; readonly archive: number }
}

interface Restart {
  readonly ms: number
  readonly cpuMs: number
  readonly rss: number
}

export async function benchHalfYear([days = '180', volunteers = '200']: readonly string[]): Promise<void> {
  // in memory if possible, since half a year has a million synced writes
  const dir = await mkdtemp(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'nightshift-half-year-'))
  try {
    const lab = await Lab.open(dir, Number(days) + MAX_DAYS_TO_FINISH, Number(volunteers))
    const samples: Sample[] = []
    for (const day of [Math.min(FIRST_DAYS, Math.ceil(Number(days) / 2)), Number(days)]) {
      const restarts: Restart[] = []
      while (lab.day < day) {
        await runDay(lab)
        if (lab.day > day - RESTART_DAYS) restarts.push(await restartCopy(lab.dataDir, join(dir, 'copy-of-data')))
      }
      samples.push(await restartAndSample(lab, restarts))
    }
    while (lab.openJobs > 0 && lab.day < Number(days) + MAX_DAYS_TO_FINISH) await lab.runDay({ submits: false })
    await printLosses(lab, dir)
    printGrowth(...(samples as [Sample, Sample]))
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

async function runDay(lab: Lab): Promise<void> {
  await lab.runDay()
  if (lab.day % 10 > 0) return
  const seconds = Math.round(performance.now() / 1000)
  console.error(`day ${lab.day}: ${lab.totals.results} results, ${lab.openJobs} open jobs, after ${seconds} s`)
}

function paidResultsOf({ volunteers }: Lab): number {
  return [...volunteers.coordinator.state.donations.values()].reduce((sum, { results }) => sum + results, 0)
}

async function heapNow(): Promise<number> {
  await sleep(100)
  collectGarbage()
  return heapBytes()
}

async function restartAndSample(lab: Lab, restarts: readonly Restart[]): Promise<Sample> {
  const paidResults = paidResultsOf(lab)
  const whileRunning = await heapNow()
  await lab.stop()
  const without = await heapNow()
  const archive = diskBytes(join(lab.dataDir, 'archive')) + diskBytes(join(lab.dataDir, 'mirror/archive'))
  const disk = { all: diskBytes(lab.dataDir), archive }
  const mean = (field: keyof Restart): number => restarts.reduce((sum, it) => sum + it[field], 0) / restarts.length
  await lab.start()
  const heap = { running: whileRunning - without, restarted: (await heapNow()) - without }
  const restart = { ms: mean('ms'), cpuMs: mean('cpuMs'), rss: mean('rss') }
  return { day: lab.day, paidResults, heap, disk, restart }
}

/** Without the mirror's logs, whose size is bounded and comes and goes. */
function diskBytes(dir: string): number {
  return Number.parseInt(execFileSync('du', ['-sk', '--exclude=batches-*', dir], { encoding: 'utf8' }), 10) * KIB
}

/** Starts the command itself on a copy of the data directory, as after a crash. */
async function restartCopy(dataDir: string, copy: string): Promise<Restart> {
  // LevelDB may still be compacting
  const listing = async (): Promise<string> => (await readdir(dataDir, { recursive: true })).join()
  for (let before = ''; before !== (await listing());) {
    await sleep(200)
    before = await listing()
    await rm(copy, { recursive: true, force: true })
    await cp(dataDir, copy, { recursive: true }).catch(ignoreMissing)
  }
  const startedAt = performance.now()
  const node = await startNode('coordinator', copy, ['--no-containers', '--no-dht'])
  const ms = performance.now() - startedAt
  const [status, stat] = await Promise.all(
    ['status', 'stat'].map(async name => await readFile(`/proc/${node.process.pid}/${name}`, 'utf8'))
  )
  await node.stop()
  await rm(copy, { recursive: true })
  const [user = 0, system = 0] = (stat ?? '').replace(/.*\) /, '').split(' ').slice(11, 13).map(Number)
  return { ms, cpuMs: 10 * (user + system), rss: Number(/VmRSS:\s*(\d+)/.exec(status ?? '')?.[1]) * KIB }
}

async function printLosses(lab: Lab, dir: string): Promise<void> {
  const { totals, volunteers, openJobs, problems } = lab
  const { state } = volunteers.coordinator
  const receipts = [...volunteers.receipts()]
  const credited = receipts.reduce((sum, [peer]) => sum + postedTo(state, peer), 0n)
  const lostPayments = receipts.filter(([peer, units]) => units > postedTo(state, peer)).length
  await lab.stop()
  await runWithoutArchive(lab.dataDir, dir)
  const ledger = await cliOf(ROOT, dir)(`ledger verify --data ${lab.dataDir}`).then(() => 'verifies', String)
  console.log(
    `${lab.day} days, ${totals.jobs} jobs, ${totals.results} results, ${volunteers.arrivals} volunteers in all`
  )
  console.log(`steps that need a person (goal 0): ${totals.failedJobs.length + openJobs}`, ...totals.failedJobs)
  console.log(`results that are missing or wrong (goal 0): ${totals.lostResults}`)
  console.log(`volunteers whose receipts the ledger lacks (goal 0): ${lostPayments}; the ledger ${ledger}`)
  console.log(`the jobs cost ${formatByc(totals.cost)} BYC, and volunteers were credited ${formatByc(credited)} BYC`)
  console.log(`problems that were reported: ${[...problems].sort().join(', ')}`)
}

/** Follows the manual: moves the journal's archive away, uses the coordinator, and puts the files back. */
async function runWithoutArchive(dataDir: string, dir: string): Promise<void> {
  const [archive, moved] = [join(dataDir, 'archive'), join(dir, 'moved')]
  await rename(archive, moved)
  await rm(join(dataDir, 'mirror/archive'), { recursive: true })
  const node = await startNode('coordinator', dataDir, ['--no-containers', '--no-dht'])
  try {
    for (const line of ['wallet topup 1', 'wallet balance', 'wallet transactions'])
      await cliOf(ROOT, dir)(`${line} --data ${dataDir}`)
  } finally {
    await node.stop()
  }
  await cp(moved, archive, { recursive: true, force: false })
  await (await startNode('coordinator', dataDir, ['--no-containers', '--no-dht'])).stop()
}

function printGrowth(first: Sample, last: Sample): void {
  const row = (name: string, unit: string, of: (sample: Sample) => number, hasGoal = true): void => {
    const ratio = of(last) / of(first)
    const goal = hasGoal ? ` (goal ${MAX_GROWTH}) ${ratio <= MAX_GROWTH ? 'reached' : 'not reached'}` : ''
    const values = [first, last].map(sample => `${of(sample).toFixed(1)} ${unit} on day ${sample.day}`).join(', ')
    console.log(`${name}: ${values}: ratio ${ratio.toFixed(2)}${goal}`)
  }
  // a leak shows as heap that a restart frees
  row('memory', 'MiB', ({ restart, heap }) => (restart.rss + Math.max(0, heap.running - heap.restarted)) / MIB)
  row('  heap of the running coordinator', 'MiB', ({ heap }) => heap.running / MIB, false)
  row('  the same after a restart', 'MiB', ({ heap }) => heap.restarted / MIB, false)
  row('time to restart', 'ms', ({ restart }) => restart.ms)
  row('  its CPU time, which depends less on other load', 'ms', ({ restart }) => restart.cpuMs)
  row('data directory', 'MiB', ({ disk }) => disk.all / MIB, false)
  const perResult = (part: keyof Sample['disk']): string =>
    ((last.disk[part] - first.disk[part]) / (last.paidResults - first.paidResults) / KIB).toFixed(2)
  console.log(
    `lasting disk space for each of ${last.paidResults - first.paidResults} paid results: ${perResult('all')} KiB, ` +
      `of which ${perResult('archive')} KiB are in the journal's archive and its mirror`
  )
}
