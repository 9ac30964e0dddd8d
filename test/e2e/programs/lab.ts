import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { chmod, cp, mkdir, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { JobView } from '../../../src/model/job-view.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'
import { expect } from 'vitest'
import { exec, mainOf, ROOT } from '../../upgrade/releases.ts'
import type { Program } from './programs.ts'

const IMAGE_CACHE = join(ROOT, '.cache/program-images')
export const FORGER = 'host1'

export interface Outcome {
  readonly code: number | null
  readonly stderr: string
  readonly job: JobView
  /** the names of the volunteers with a result that was accepted, and of those with one that was not */
  readonly paid: readonly string[]
  readonly refused: readonly string[]
  readonly struck: readonly string[]
}

/** Builds a recipe once. It is built here, since the lab reaches no package registry. */
export async function imageArchive(name: string): Promise<string> {
  const dir = join(import.meta.dirname, 'images', name)
  const hash = createHash('sha256')
  for (const file of (await readdir(dir)).sort()) hash.update(await readFile(join(dir, file)))
  const archive = join(IMAGE_CACHE, `${name}-${hash.digest('hex').slice(0, 12)}.tar`)
  if (existsSync(archive)) return archive
  await mkdir(IMAGE_CACHE, { recursive: true })
  const partial = `${archive}.${process.pid}`
  const args = [mainOf(ROOT), 'image', 'build', dir, '--name', `localhost/${name}:1`, '--out', partial]
  await exec(process.execPath, args, { env: { ...process.env, NIGHTSHIFT_TRUSTED_FOLDERS: dir } })
  await chmod(partial, 0o644)
  await rename(partial, archive)
  return archive
}

/** A lab that can run containers, and three volunteers with different CPUs. */
export class Lab {
  readonly pool: VolunteerPool
  readonly #installation: string
  readonly #images = new Set<string>()
  #runs = 0
  #lastDirectory = ''

  private constructor(pool: VolunteerPool, installation: string) {
    this.pool = pool
    this.#installation = installation
  }

  static async start(machines: UserMachines, installation = ROOT): Promise<Lab> {
    const pool = await VolunteerPool.start(machines)
    await pool.add(['native', 'haswell', 'nehalem'])
    return new Lab(pool, installation)
  }

  /** Runs a program's line in a new directory. */
  async run(program: Program, options = ''): Promise<Outcome> {
    const command = `nightshift map --image localhost/${program.image}:1 --trust open ${options} ${program.line}`
    const { code, stderr } = await this.pool.machines.run(command, { cwd: await this.prepare(program) })
    return { code, stderr, ...(await this.lastJob()) }
  }

  /** Runs `map --test` on a program's line. */
  async test(program: Omit<Program, 'forgery'>): Promise<{ code: number | null; stderr: string; line: string }> {
    const command = `nightshift map --image localhost/${program.image}:1 --trust open --test ${program.line}`
    const { code, stdout, stderr } = await this.pool.machines.run(command, { cwd: await this.prepare(program) })
    return { code, stderr, line: stdout.trim() }
  }

  /** The directory in which the last program ran. */
  get lastDirectory(): string {
    return this.#lastDirectory
  }

  /** Runs it while the first volunteer changes each of its results. */
  async runWithForger(program: Program, options = ''): Promise<Outcome> {
    const runner = await readFile(join(this.#installation, 'dist/static/map-runner.sh'), 'utf8')
    const afterCommand = /^ {2}step=clean$/m
    if (!afterCommand.test(runner)) throw new Error('the runner has changed')
    const forged = join(this.pool.forgeriesOf(FORGER), 'main.sh')
    const text = runner.replace(afterCommand, line => `(${program.forgery}) >/dev/null 2>&1\n${line}`)
    await writeFile(forged, text, { mode: 0o755 })
    // with one volunteer away, every chunk needs the forger
    const away = program.isChaotic === true ? 'host3' : 'host2'
    await this.pool.json(`node dismiss ${away}`)
    const running = this.run(program, `--replicas 2 ${options}`)
    try {
      await this.#untilEndOrBan(running)
    } finally {
      await this.pool.machines.output(`nightshift node dismiss ${away} --remove`)
    }
    return await running.finally(async () => await rm(forged))
  }

  /** If the forger is banned before it has run every chunk, the job waits for a second volunteer. */
  async #untilEndOrBan(running: Promise<unknown>): Promise<void> {
    const ended = Promise.allSettled([running]).then(() => true)
    while (!(await Promise.race([ended, delay(3000, false)]))) {
      const { jobs } = await this.pool.json<{ jobs: JobView[] }>('job list --limit 1')
      if (jobs[0]?.state !== 'STALLED') continue
      const forger = (await this.pool.workers()).find(({ name }) => name === FORGER)
      if ((forger?.restrictions ?? []).length > 0) return
    }
  }

  /** Makes a new directory with a program's input, and returns its name. */
  async prepare({ name, image }: Pick<Program, 'name' | 'image'>): Promise<string> {
    const { machines } = this.pool
    const cwd = (this.#lastDirectory = `${name}-${++this.#runs}`)
    await this.#import(image)
    await cp(join(import.meta.dirname, 'inputs', name), machines.path('given', name), { recursive: true })
    const setUp = `cp ../given/${name}/* .; [ ! -e setup.sh ] || IMAGE=localhost/${image}:1 bash setup.sh`
    await machines.output(setUp, { cwd })
    return cwd
  }

  async #import(image: string): Promise<void> {
    if (this.#images.has(image)) return
    await cp(await imageArchive(image), this.pool.machines.path('image.tar'))
    await this.pool.machines.output(`nightshift image import image.tar --name localhost/${image}:1; rm -f image.tar`)
    this.#images.add(image)
  }

  async lastJob(): Promise<Omit<Outcome, 'code' | 'stderr'>> {
    const { jobs } = await this.pool.json<{ jobs: JobView[] }>('job list --limit 1')
    const job = await this.pool.json<JobView>(`job describe ${jobs[0]?.id}`)
    const { tasks } = await this.pool.json<{ tasks: { worker: string; state: string }[] }>(`job tasks ${job.id}`)
    const workers = (await this.pool.workers()).toSorted((a, b) => (a.name ?? '').localeCompare(b.name ?? ''))
    const named = (isWanted: (worker: (typeof workers)[number]) => boolean): string[] =>
      workers.filter(isWanted).map(({ name = '' }) => name)
    const having = (...states: string[]): string[] =>
      named(({ peer }) => tasks.some(({ worker, state }) => worker === peer && states.includes(state)))
    return {
      job,
      paid: having('SETTLED', 'VERIFIED'),
      refused: having('REJECTED'),
      struck: named(it => it.strikes > 0)
    }
  }
}

/** Runs a program honestly, with at most one pasted remedy, and then with a forger. */
export async function expectRightChecks(lab: Lab, program: Program): Promise<void> {
  // a remedy is proposed only if more than one volunteer differs, so each must take part
  const replicas = program.hasFewChunks === true ? `--replicas ${lab.pool.names.length} ` : ''
  const first = await lab.run(program, replicas)
  expect(first, first.stderr).toMatchObject({ code: 0, struck: [] })
  const remedy = /Next time, add: (.*)/.exec(first.job.warnings.join('\n'))?.[1] ?? ''
  const honest = remedy === '' ? first : await lab.run(program, replicas + remedy)
  const { chunks, verification } = honest.job
  const paid = expect.arrayContaining(program.isChaotic === true ? ['host1', 'host2'] : lab.pool.names)
  expect(honest, honest.stderr).toMatchObject({ code: 0, struck: [], paid })
  expect(verification, honest.stderr).toMatchObject({ suspect: false, coverage: { compared: chunks.total } })
  if (program.isChaotic !== true) expect(honest.job.warnings.join()).not.toContain('Next time')

  const forged = await lab.runWithForger(program, remedy)
  await lab.pool.json(`node pardon ${FORGER}`)
  expect(forged, forged.stderr).toMatchObject({ code: 0, refused: expect.arrayContaining([FORGER]) })
  expect(forged.paid).not.toContain(FORGER)
  expect(forged.struck.filter(name => name !== FORGER)).toEqual([])
  const hasOtherCpuDiffered = (program.isChaotic ?? program.hasUnseenDifferences) === true && forged.refused.length > 1
  if (!hasOtherCpuDiffered) expect(forged.job.warnings.join()).not.toContain('Next time')
  if (forged.struck.length > 0) expect(forged.stderr).toMatch(/host1 \S+ got a strike/)
  console.log(`${program.name}: paid ${honest.paid.join()}; forger struck: ${forged.struck.length > 0}; ${remedy}`)
}
