// A lab that submits a job every day, and meets each passing fault once a month.
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { watchScratchLimit } from '../../../src/fs/scratch-limit.ts'
import { parseByc } from '../../../src/model/bytechip.ts'
import type { Finding } from '../../../src/model/findings.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { jobEnded } from '../../../src/model/states.ts'
import { DAY_MS, HOUR_MS } from '../../../src/model/units.ts'
import { pushWasm } from '../../support/wasm.ts'
import { writeCopyApp } from '../../upgrade/copy-app.ts'
import { VirtualClock, VirtualCoordinator } from './coordinator.ts'
import { lineOf, TASK_MS, Volunteers } from './volunteers.ts'

/** The clock moves in steps of this length. Within each, the coordinator gets a few ticks. */
const STEP_MS = HOUR_MS / 2
const TICKS = [500, 2000]
/** With their checks, these fill about a third of the lent time. More would only take longer. */
const DAILY_CHUNKS_PER_VOLUNTEER = 1
const FAULT_DAYS = { server: 5, disk: 12, clock: 19 }

export class Lab {
  readonly dataDir: string
  readonly volunteers: Volunteers
  readonly totals = { jobs: 0, results: 0, lostResults: 0, cost: 0n, failedJobs: [] as string[] }
  /** the codes of all problems that it has reported */
  readonly problems = new Set<string>()
  day = 0
  readonly #clock: VirtualClock
  readonly #chunks: number
  /** names by id */
  readonly #openJobs = new Map<string, string>()
  readonly #server = createServer((request, response) => {
    // the first request of a job asks for the size
    if (this.#isServerAway && this.#requests++ > 0) response.writeHead(503).end()
    else response.end(this.#inputOf(request.url?.slice(1) ?? ''))
  })
  #stepEndsAt: number
  #isServerAway = false
  #requests = 0
  #app = ''

  private constructor(dir: string, days: number, volunteers: number) {
    this.dataDir = join(dir, 'coordinator')
    this.#clock = new VirtualClock(Date.now() - days * DAY_MS)
    this.#stepEndsAt = this.#clock.now
    this.#chunks = Math.round(volunteers * DAILY_CHUNKS_PER_VOLUNTEER)
    this.volunteers = new Volunteers(this.#clock, volunteers)
  }

  /** @param days how long before the real date it begins */
  static async open(dir: string, days: number, volunteers: number): Promise<Lab> {
    const lab = new Lab(dir, days, volunteers)
    await once(lab.#server.listen(0, '127.0.0.1').unref(), 'listening')
    await lab.start()
    await writeCopyApp(join(dir, 'copy'))
    lab.#app = await pushWasm(lab.#node.api, 'copy', await readFile(join(dir, 'copy/app/app.wasm')))
    return lab
  }

  get #node(): VirtualCoordinator {
    return this.volunteers.coordinator
  }

  get openJobs(): number {
    return this.#openJobs.size
  }

  async start(): Promise<void> {
    this.volunteers.coordinator = await VirtualCoordinator.start(this.dataDir, this.volunteers.fetch)
    await this.#node.idle()
  }

  /** Stops the coordinator, and lets go of its memory. */
  async stop(): Promise<void> {
    this.volunteers.comeAndGo(false)
    await this.#node.idle()
    await this.#node.close()
    this.volunteers.coordinator = undefined as never
  }

  async runDay({ submits = true } = {}): Promise<void> {
    const endsAt = this.#clock.now + DAY_MS
    const dayOfMonth = ++this.day % 30
    if (submits && dayOfMonth === FAULT_DAYS.server) await this.#submitWhileServerIsAway()
    else if (submits) await this.#submit()
    await this.#run(HOUR_MS)
    if (dayOfMonth === FAULT_DAYS.disk) await this.#fillDisk()
    if (dayOfMonth === FAULT_DAYS.clock) await this.#setWrongDate()
    await this.#run(endsAt - this.#clock.now)
    this.#node.runTimers(Infinity)
    await this.#collectJobs()
  }

  async #run(ms: number): Promise<void> {
    const { volunteers } = this
    for (let step = 0; step < Math.round(ms / STEP_MS); step++) {
      this.#stepEndsAt += STEP_MS
      // garbage is collected once a day instead of every ten minutes, which would be most of the benchmark's time
      const isCollecting = this.#clock.now % DAY_MS < STEP_MS
      volunteers.advance(this.#stepEndsAt - this.#clock.now)
      if (!isCollecting) this.#node.state.lastGcAt = this.#clock.now
      await volunteers.exchange()
      volunteers.comeAndGo()
      await volunteers.exchange()
      for (const tickMs of TICKS) await this.#tick(tickMs)
      await this.#awaitPrograms()
      if (this.#clock.now % HOUR_MS < STEP_MS) await this.#watch()
    }
  }

  async #tick(ms: number): Promise<void> {
    this.#clock.now += ms
    this.#node.tick()
    await this.volunteers.exchange()
  }

  async #watch(): Promise<void> {
    this.#node.runTimers(30_000)
    await this.volunteers.exchange()
    if (this.#clock.now % (4 * HOUR_MS) >= HOUR_MS) return
    const { problems } = await this.#node.api.call('GET', '/v1/computing/status')
    for (const { code } of problems as Finding[]) this.problems.add(code)
  }

  /** Engines and reference runs take real time, for which the clock stands still. */
  async #awaitPrograms(): Promise<void> {
    const { state } = this.#node
    const isInStep = (): boolean =>
      [...state.unfinishedJobs].some(
        ({ record }) => !['RUNNING', 'STALLED'].includes(record.state) && state.waits?.has(record.id) !== true
      )
    while (state.isFull !== true && (isInStep() || state.referenceRuns.size + state.resultChecks.size > 0)) {
      await sleep(2)
      await this.volunteers.exchange()
    }
  }

  #inputOf(name: string): string {
    return Array.from({ length: this.#chunks }, (_, chunk) => lineOf(name, chunk)).join('')
  }

  async #submit(): Promise<string> {
    const name = `day-${this.day}`
    const url = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/${name}`
    const { id } = (await this.#node.api.submit({
      name,
      app: this.#app,
      dataSource: { dataSourceDescriptor: 'url', params: { url } },
      partitioner: 'lines',
      assembler: 'concat',
      params: { partitioner: { count: 1 }, app: {}, assembler: {} },
      config: { taskTimeout: (4 * TASK_MS) / 1000, estimate: TASK_MS / 1000 }
    })) as JobView
    this.#openJobs.set(id, name)
    await this.#awaitPrograms()
    return id
  }

  async #submitWhileServerIsAway(): Promise<void> {
    ;[this.#isServerAway, this.#requests] = [true, 0]
    const id = await this.#submit()
    await this.#run(2 * HOUR_MS)
    this.#isServerAway = false
    while (this.#node.state.waits?.has(id) === true) await sleep(50)
  }

  async #fillDisk(): Promise<void> {
    const freed = new AbortController()
    const watching = watchScratchLimit(this.dataDir, 1, freed.signal)
    await this.#watch()
    await this.#run(5 * HOUR_MS)
    freed.abort()
    await watching
    await this.#watch()
  }

  async #setWrongDate(): Promise<void> {
    this.#clock.aheadMs = 60 * DAY_MS
    this.#node.state.lastGcAt = 0
    for (let i = 0; i < 4; i++) await this.#tick(1000)
    this.#clock.aheadMs = 0
  }

  /** Checks the output of the jobs that have ended against their input. */
  async #collectJobs(): Promise<void> {
    const { api } = this.#node
    for (const [id, name] of this.#openJobs) {
      const job = (await api.job(id)) as JobView
      if (!jobEnded(job.state)) continue
      this.#openJobs.delete(id)
      const [output] = job.state === 'COMPLETED' ? await api.outputs(id) : []
      const text = output && ((await api.call('GET', `/v1/computing/content/${output.sha256}`)) as string)
      const lines = text?.split(/(?<=\n)/) ?? []
      const right = lines.filter((line, chunk) => line === lineOf(name, chunk)).length
      this.totals.jobs++
      this.totals.results += right
      this.totals.lostResults += this.#chunks - right
      this.totals.cost += parseByc(job.cost)
      if (output === undefined) this.totals.failedJobs.push(`${name}: ${job.error?.message}`)
    }
  }
}
