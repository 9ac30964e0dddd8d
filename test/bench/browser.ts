import { execFileSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { tryReadText } from '../../src/util/try-read.ts'
import { frameCount, lend, press, setCores, stateOf, stop, type Tab } from '../e2e/browser/browser.ts'
import { type BrowserName, BROWSERS, WebLab } from '../e2e/browser/lab.ts'
import buildWhenChanged from '../support/build.ts'
import { until } from '../support/command.ts'

const ONCE = '--replicas 1'
const START_TASKS = 20
const TICK_MS = 10
const APPS = { python: 'loop.py', c: 'loop.c' }
/** Thousands of steps that take about a second. */
const TRIAL_STEPS = { python: 3000, c: 200_000 }

type App = keyof typeof APPS
const apps = Object.keys(APPS) as App[]

/** `npm run bench browser [chromium|firefox-esr] [CHUNK_SECONDS] [CHUNKS]`, as root. Each worker has one slot. */
export async function benchBrowser([name = 'chromium', seconds = '10', chunks = '6']: readonly string[]) {
  buildWhenChanged()
  const lab = await WebLab.start()
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => void lab.close().finally(() => process.exit(1)))
  try {
    for (const app of apps) await lab.addApp(app, APPS[app])
    const volunteer = await lab.addVolunteer()
    await reportStart(lab, 'Node', volunteer)
    const loads = []
    for (const app of apps) {
      const steps = await stepsFor(lab, volunteer, app, Number(seconds))
      const lines = Array.from({ length: Number(chunks) }, (_, chunk) => String(steps + chunk))
      loads.push({ app, lines, node: await timeJob(lab, volunteer, app, lines) })
    }
    await lab.machines.output('nightshift down', { on: volunteer })

    const host = await visitTwice(lab, name as BrowserName)
    await reportStart(lab, name, host)
    for (const { app, lines, node } of loads) {
      const tab = await timeJob(lab, host, app, lines)
      const [byTime, byCpu] = [node.wallMs / tab.wallMs, node.cpuMs / tab.cpuMs].map(ratio => ratio.toFixed(2))
      const load = `${app}, ${chunks} chunks of ${(node.wallMs / 1000 / lines.length).toFixed(1)} s`
      console.log(`throughput ÷ Node's, ${load}: ${byTime} (goal 0.8); by CPU time ${byCpu}`)
    }
  } finally {
    await lab.close()
  }
}

/** Reports what each visit downloads, with HTTP and TCP headers, and leaves the second one lending. */
async function visitTwice(lab: WebLab, name: BrowserName): Promise<`host${number}`> {
  const host = await lab.addHost()
  let received = 0
  const newKib = async (): Promise<number> => {
    const before = received
    received = await lab.machines.internet.received(host.name)
    return (received - before) / 1024
  }
  const visit = async () => {
    const browser = lab.own(BROWSERS[name](host))
    const tab = await browser.open(lab.link)
    await until(async () => await tab.evaluate(`document.getElementById('lend')?.disabled === false`))
    await setCores(tab, 1)
    return { browser, tab }
  }
  await newKib()
  const first = await visit()
  console.log(`the page's first view: ${(await newKib()).toFixed(0)} KiB (goal 200)`)
  const pressedAt = performance.now()
  await lend(first.tab)
  const readyS = (performance.now() - pressedAt) / 1000
  console.log(
    `the button downloads: ${((await newKib()) / 1024).toFixed(2)} MiB (goal 8); ready in ${readyS.toFixed(1)} s`
  )
  await stop(first.tab)
  await first.browser.close()

  const job = lab.run('python', [String(TRIAL_STEPS.python)], ONCE)
  const { tab } = await visit()
  await until(async () => (await lab.json<{ jobs: { state: string }[] }>('job list')).jobs[0]?.state !== 'COMPLETED')
  console.log(`from the press to the first running chunk, second visit: ${await secondsToWork(tab)} s (goal 5)`)
  await job
  console.log(`the second visit downloads: ${(await newKib()).toFixed(0)} KiB`)
  return host.name
}

async function secondsToWork(tab: Tab): Promise<string> {
  const start = performance.now()
  await press(tab, 'Lend this computer')
  await until(async () => (await stateOf(tab)) === 'working' && (await frameCount(tab)) > 0)
  return ((performance.now() - start) / 1000).toFixed(1)
}

/** All CPU time on the worker's host for each Python task that does nothing, so the worker's own work is included. */
async function reportStart(lab: WebLab, who: string, host: string): Promise<void> {
  await lab.run('python', ['0', '0', '0'], ONCE)
  const before = cpuMsOn(lab, host)
  await lab.run('python', Array<string>(START_TASKS).fill('0'), ONCE)
  const seconds = (cpuMsOn(lab, host) - before) / START_TASKS / 1000
  console.log(`CPU time to start a Python task, ${who}: ${seconds.toFixed(2)} s (goal 0.3)`)
}

/** Of the processes in a host's namespace and all their descendants: a sandbox has a namespace of its own. */
function cpuMsOn(lab: WebLab, host: string): number {
  const roots = execFileSync('ip', ['netns', 'pids', lab.machines.internet.of(host)], { encoding: 'utf8' })
  const pids = new Set(roots.trim().split('\n'))
  const stats = readdirSync('/proc').flatMap(pid => {
    const fields = /^\d+$/.test(pid) ? tryReadText(`/proc/${pid}/stat`)?.split(') ').at(-1)?.split(' ') : undefined
    return fields === undefined ? [] : [{ pid, parent: fields[1], ticks: fields.slice(11, 15).map(Number) }]
  })
  for (const known of pids) for (const { pid, parent } of stats) if (parent === known) pids.add(pid)
  return stats.flatMap(({ pid, ticks }) => (pids.has(pid) ? ticks : [])).reduce((ms, ticks) => ms + TICK_MS * ticks, 0)
}

/** Scales a trial, by the difference in CPU time between two sizes. */
async function stepsFor(lab: WebLab, host: string, app: App, seconds: number): Promise<number> {
  const steps = TRIAL_STEPS[app]
  await lab.run(app, [String(steps)], ONCE)
  const short = await timeJob(lab, host, app, [String(steps)])
  const long = await timeJob(lab, host, app, [String(6 * steps)])
  return Math.round((5 * steps * seconds * 1000) / (long.cpuMs - short.cpuMs))
}

async function timeJob(lab: WebLab, host: string, app: App, lines: readonly string[]) {
  const before = cpuMsOn(lab, host)
  const { createdAt, endedAt = NaN } = await lab.run(app, lines, ONCE)
  return { wallMs: endedAt - createdAt, cpuMs: cpuMsOn(lab, host) - before }
}
