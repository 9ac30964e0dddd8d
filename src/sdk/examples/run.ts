import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { cp, rm, writeFile, lstat, mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { ThrowAwayCluster } from '../../cluster/throw-away.ts'
import { NightshiftError } from '../../model/errors.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import { type Example, libraryOf, prepareExample, withoutSamples } from './catalog.ts'
import { checkResult, type ExampleVerdict, checkExampleDependencies } from './check.ts'
import { findCoordinator, hasLocalCoordinator } from '../client/connect.ts'
import { fileBytes } from '../../fs/read-file.ts'
import type { Frontend } from '../frontend.ts'
import { withTemporaryCluster } from '../temporary-cluster.ts'
import type { JobOptions } from '../jobs/options.ts'
import type { JobTarget } from '../jobs/submit-job.ts'
import { runLabScript } from './lab-script.ts'
import { ignoreCodes } from '../../util/fallible.ts'

export interface ExampleOptions extends Pick<JobOptions, 'data'> {
  /** user input that replaces the sample data */
  readonly input?: string
  /** output directory */
  readonly out: string
  readonly overwrite?: boolean | undefined
  /** a cluster that outlives this run */
  readonly cluster?: ThrowAwayCluster
}

const WORKERS = 2
/** Placement timeout in seconds. */
const PLACEMENT_S = 60

/** Installs an example's dependencies and sample data, and returns its app directory. */
export async function installExample(
  frontend: Frontend,
  example: Example,
  { data, input }: ExampleOptions,
  signal: AbortSignal
): Promise<string> {
  if (await needsCluster(data)) await checkExampleDependencies(example.chosen)
  return await prepareExample(frontend, input === undefined ? example : withoutSamples(example), signal)
}

/** Gives `work` one temporary cluster for several jobs, or none if a coordinator runs. */
export async function withExampleCluster<T>(
  frontend: Frontend,
  { data, signal }: Pick<RoundOptions, 'data' | 'signal'>,
  work: (cluster?: ThrowAwayCluster) => Promise<T>
): Promise<T> {
  if (!(await needsCluster(data))) return await work()
  return await withTemporaryCluster(frontend, { workers: WORKERS, signal }, work)
}

interface RoundOptions extends ExampleOptions {
  /** from `installExample` */
  readonly dir: string
  readonly signal: AbortSignal
}

/** Runs the rounds until one fails, copying the `carry` outputs into the next round's app directory. */
export async function runRounds<End extends { readonly ok: boolean }>(
  frontend: Frontend,
  example: Example,
  { dir, data, input, out, overwrite, cluster, signal }: RoundOptions,
  runJob: (job: JobOptions & JobTarget, isLast: boolean) => Promise<End>
): Promise<End> {
  const { rounds: { count, carry } = { count: 1, carry: {} }, chosen } = example
  const job = {
    data,
    out,
    overwrite,
    // A round replaces the result of the one before, and so does another run on the sample data.
    resultOwner: `example ${example.name}${input === undefined ? '' : `, run ${randomUUID()}`}`,
    input: inputOf(example, dir, input),
    localCluster: cluster === undefined && (await needsCluster(data)) ? WORKERS : undefined,
    partitioner: chosen?.partitioner,
    assembler: chosen?.assembler,
    param: chosen?.param,
    name: `example ${example.name}`,
    placementTimeout: PLACEMENT_S
  }
  if (count === 1) return await runJob({ ...job, cluster, app: dir }, true)
  if (job.localCluster === undefined) return await runAll(cluster)
  frontend.say(`starting a coordinator and ${WORKERS} workers for all rounds`)
  return await withTemporaryCluster(frontend, { workers: WORKERS, signal }, runAll)

  async function runAll(shared: ThrowAwayCluster | undefined): Promise<End> {
    const scratch = await createScratchDirectory(join(cacheDirectory(), 'examples', 'unfinished'))
    const app = join(scratch, example.name)
    try {
      await cp(dir, app, { recursive: true })
      for (let round = 1; ; round++) {
        frontend.say(`round ${round} of ${count}`)
        const end = await runJob({ ...job, cluster: shared, app }, round === count)
        if (!end.ok || round === count) return end
        for (const [from, to] of Object.entries(carry)) await writeFile(join(app, to), fileBytes(join(out, from)))
      }
    } finally {
      await rm(scratch, { recursive: true, force: true })
    }
  }
}

/** Runs an example whose script submits its work. */
export async function runScripted(frontend: Frontend, example: Example, options: RoundOptions): Promise<void> {
  // refuses an input
  inputOf(example, options.dir, options.input)
  await withExampleCluster(frontend, options, async cluster => {
    await runLabScript(frontend, (cluster ?? (await findCoordinator(options.data))).dataDir, options)
  })
}

/** Checks the result of a run on the sample data. */
export async function checkExample(
  example: Example,
  dir: string,
  out: string,
  chunks: number
): Promise<ExampleVerdict> {
  const library = await libraryOf(example, new AbortController().signal)
  const { chosen } = example
  return await checkResult(example.dir, { dir, out, library, ...(chosen === undefined ? {} : { chosen, chunks }) })
}

async function needsCluster(data: string | undefined): Promise<boolean> {
  return data === undefined && !(await hasLocalCoordinator())
}

function inputOf(example: Example, dir: string, own: string | undefined): string | undefined {
  const { chosen } = example
  const inputs = join(dir, 'input')
  const hasSamples = existsSync(inputs) || example.files.some(({ to }) => to.startsWith('input/'))
  const hasInput = chosen === undefined ? hasSamples : chosen.input !== undefined
  if (own !== undefined && !hasInput)
    throw new NightshiftError('NS_E_USAGE', `${example.name} takes no input`, {
      remedy: `its page says what can be changed: nightshift app new my-${example.name} --like ${example.name}`
    })
  return own ?? (hasInput ? join(inputs, chosen?.input ?? '') : undefined)
}

/**
 * Creates the default output directory.
 * @throws NS_E_USAGE if another user owns it (as is possible in /tmp) and could redirect the output
 */
export async function claimDirectory(dir: string): Promise<string> {
  await mkdir(dir).catch(ignoreCodes('EEXIST'))
  const { uid } = await lstat(dir)
  if (uid === (process.getuid?.() ?? uid)) return dir
  throw new NightshiftError('NS_E_USAGE', `${dir} is there already, and belongs to another user`, {
    remedy: 'name a directory for the result with --out'
  })
}
