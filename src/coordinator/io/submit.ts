import { validateParams } from '../../data/blocks/params.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import { checkIntegerWidth, choosePlatform } from '../../runtime/platform-choice.ts'
import { type Block, type BlockKind, requireCurrentRules, resultCheckerOf, secretsOf } from '../../model/block.ts'
import { parseByc } from '../../model/bytechip.ts'
import { whyNotDirect } from '../../model/direct.ts'
import { NightshiftError } from '../../model/errors.ts'
import { checkRelativePath } from '../../model/paths.ts'
import {
  isBuiltin,
  type AppChange,
  type Assembly,
  type AssemblyChange,
  type EngineChoice,
  type JobSettings,
  type JobSpec,
  type Submission
} from '../../model/job.ts'
import { REVISED_SETTINGS } from '../../model/job-settings.ts'
import { newJobId } from '../../model/task.ts'
import { compacted } from '../../util/json-memory.ts'
import type { ReplacementApp } from '../job-app.ts'
import { taskHashOf, taskOf } from '../scheduling/task.ts'
import type { Job, JobRecord } from '../job-state.ts'
import { REMOVED } from '../tables.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { blocksOf, resolveImages } from './job-images.ts'
import { checkProgram } from './run-engine.ts'
import { requireSandboxFor } from './run-block.ts'
import type { BlobRef } from '../../model/services.ts'
import type { SettingsUpdate } from '../events.ts'
import { maxPriceOf, specWithSettings } from '../job-settings.ts'
import { resolveReuse } from './reuse.ts'
import { checkComparisonSettings } from '../../model/job-comparison.ts'
import { checkJobRules } from '../../data/compare/rules.ts'
import { findWorker } from '../reports/find-worker.ts'
import { viewMachines } from '../reports/views.ts'
import { calendarOf } from '../../model/services.ts'
import { defaultBudgetOf } from '../billing/funds.ts'
import { pick } from '../../util/pick.ts'
import { UNKNOWN_HASH } from '../../model/pending-hash.ts'
import { type Pinning, requireIntact, withPinnedAssets } from './assets/job-assets.ts'

/** The submitting user; default: the coordinator's owner. */
export interface Submitter {
  readonly user?: string
  /** a preassigned job id */
  readonly id?: string
  readonly requireRight?: AuthorizationCheck
  /** set if the request is only checked, before its client uploads the input, the images and these blocks */
  readonly unsent?: UnsentBlocks
}

/** What is known of a job's blocks before they are uploaded. They replace those that the request names. */
export type UnsentBlocks = { readonly [Kind in BlockKind]?: Pick<Block, 'manifest' | 'paramsSchema'> }

/**
 * Throws if the caller is no longer authorized. Prevents a TOCTOU race, as callers can delay a request with their own
 * registry or schemas.
 */
export type AuthorizationCheck = () => void

/**
 * Turns a request into a job record: resolves blocks and images, and validates parameters, input and budget. Stores
 * nothing.
 */
export async function resolveJobRequest(
  io: CoordinatorIo,
  request: Submission,
  { user = io.state.config.user, id = newJobId(io.random), unsent }: Submitter = {}
): Promise<JobRecord> {
  const { allowWasm } = request.config
  const pinning = { user, trust: request.config.trust, isDraft: unsent !== undefined }
  const search = { allowWasm, isOwner: user === io.state.config.user, unsent, pinning }
  const app = await withPinnedAssets(io, await findBlock(io, request.app, 'app', search), {
    ...pinning,
    ...pick(request, ['assets', 'shareAssets'])
  })
  const spec: JobSpec = {
    name: request.name,
    description: request.description,
    app,
    partitioner: await chooseEngine(io, request.partitioner, 'partitioner', search, request.source),
    assembler: await chooseEngine(io, request.assembler, 'assembler', search),
    params: { partitioner: {}, app: await validateParams(paramsTarget(app), request.params.app, user), assembler: {} },
    source: request.source.map(file => ({ ...file, path: checkRelativePath(file.path) })),
    ...pick(request, ['dataSource', 'dataDestination', 'after', 'inputFrom']),
    ...resolveReuse(io.state, user, request.resultsFrom),
    config: withPeerIds(io, request.config)
  }
  checkDirect(spec)
  checkOpen(io, spec)
  checkPlatforms(io, spec, user)
  const images = unsent === undefined ? await resolveImages(io, blocksOf(spec), user) : undefined
  for (const { models } of Object.values(images ?? {})) if (models !== undefined) await requireIntact(io, models)
  const isEngineKnown = unsent === undefined || !builtinEngines.isChosenByInput(request.partitioner)
  const params = {
    ...spec.params,
    partitioner: isEngineKnown
      ? await engineParams(spec.partitioner, 'partitioner', request.params.partitioner, user)
      : {},
    assembler: await engineParams(spec.assembler, 'assembler', request.params.assembler, user)
  }
  checkResultChecker(io, spec)
  await checkSecrets(io, spec, user)
  await checkSource(io, spec)
  const { config } = request
  const budget = config.budget === undefined ? defaultBudgetOf(io.state, user) : parseByc(config.budget)
  const now = io.clock.now()
  return {
    id,
    user,
    spec: { ...spec, app, params, ...(images === undefined ? {} : { images }) },
    createdAt: calendarOf(io.clock).date(),
    startedAt: now,
    budget,
    maxPrice: maxPriceOf(spec, budget),
    seed: io.random.bytes(32).toHex(),
    ...(spec.after?.[0] === undefined ? {} : { isWaiting: true }),
    hasEarlierRules: false,
    state: 'SUBMITTED',
    stateSince: now,
    times: {},
    chunkCount: 0,
    outputs: 0,
    spent: 0n,
    ownWork: 0n,
    ownUncounted: {},
    runMs: [],
    executions: 0,
    disputes: 0,
    referenceRuns: 0,
    strikes: 0,
    strangers: 0,
    checks: { batches: 0, audits: 0, revoked: 0, comparisons: 0, disagreements: 0 },
    failed: 0,
    risk: 0,
    verified: 0,
    decided: 0
  }
}

function checkOpen({ state }: CoordinatorIo, { config, reuse }: JobSpec): void {
  const isReusedOpen = state.jobs.get(reuse?.job ?? '')?.record.open !== undefined
  if (reuse !== undefined && (config.open === true || isReusedOpen))
    throw new NightshiftError('NS_E_CONFIG', 'results cannot be reused by an open job, or from one', {
      remedy: 'leave out --reuse'
    })
  if (config.open === true && config.nameByInput === true)
    throw new NightshiftError('NS_E_CONFIG', 'an open job names its output after the keys of its chunks', {
      remedy: 'leave out --name-by-input'
    })
}

function checkDirect(spec: JobSpec): void {
  const lacking = spec.config.direct === true ? whyNotDirect(spec) : undefined
  if (lacking !== undefined)
    throw new NightshiftError('NS_E_CONFIG', `--direct needs ${lacking}`, {
      remedy: 'change that, or leave out --direct'
    })
}

/**
 * Call immediately before starting a job. Another job with this id may have been created and removed during
 * validation, and its cleanup would erase this job's records.
 * @throws NS_E_JOB_STATE if a job with this id was removed
 */
export async function requireUnusedId(io: CoordinatorIo, id: string): Promise<void> {
  await io.flushed()
  if ((await REMOVED.get(io.store, id)) === undefined) return
  throw new NightshiftError('NS_E_JOB_STATE', `job ${id} was removed, and its id cannot be used again`, {
    remedy: 'send the job without an id, or with another idempotency key'
  })
}

/**
 * Resolves and validates a replacement app or other assets for it, and stores its task spec.
 * @returns undefined if the job already runs exactly this app
 */
export async function resolveReplacementApp(
  io: CoordinatorIo,
  job: Job,
  { app: name, ...assets }: AppChange,
  settings: JobSettings = {}
): Promise<ReplacementApp | undefined> {
  if (name === undefined && Object.keys(assets.assets ?? {}).length === 0) return undefined
  const { user, chunkCount } = job.record
  const spec = specWithSettings(job.record.spec, settings)
  const { allowWasm, trust } = spec.config
  const search = { allowWasm, isOwner: user === io.state.config.user }
  const block = name === undefined ? spec.app : await findBlock(io, name, 'app', search)
  const app = await withPinnedAssets(io, block, { ...assets, user, trust, before: spec.app })
  const params = await validateParams(paramsTarget(app), spec.params.app, user)
  // the other blocks keep their pinned images
  const images = name === undefined ? spec.images : await resolveImages(io, [app], user)
  const updated = { ...spec, app, params: { ...spec.params, app: params }, images: { ...spec.images, ...images } }
  checkResultChecker(io, updated)
  await checkSecrets(io, updated, user)
  checkPlatforms(io, updated, user)
  const found = { app, params, ...(images === undefined ? {} : { images }) }
  const task = await storeTask(io, job, updated)
  if (task === undefined) return found
  return task.sha256 === taskHashOf(spec, chunkCount) ? undefined : { ...found, task }
}

/** Stores the task spec that a job would have with these settings. */
export async function resolveSettings(io: CoordinatorIo, job: Job, given: JobSettings): Promise<SettingsUpdate> {
  const settings = withPeerIds(io, given)
  checkJobRules(specWithSettings(job.record.spec, settings))
  const isRevised = REVISED_SETTINGS.some(name => settings[name] !== undefined)
  return {
    settings,
    task: isRevised ? await storeTask(io, job, specWithSettings(job.record.spec, settings)) : undefined
  }
}

/** A whole peer id needs no lookup, since the coordinator may have forgotten that worker. */
const PEER_ID = /^(12D3Koo|Qm)[1-9A-HJ-NP-Za-km-z]{44,45}$/

/** @throws NS_E_USAGE if a distrusted worker is unknown or ambiguous */
function withPeerIds<T extends JobSettings>({ state, clock }: CoordinatorIo, settings: T): T {
  if (settings.distrust === undefined) return settings
  const all = viewMachines(state, clock.now())
  return { ...settings, distrust: settings.distrust.map(name => (PEER_ID.test(name) ? name : findWorker(all, name))) }
}

/** Returns undefined until the job is partitioned. */
async function storeTask(io: CoordinatorIo, { record, task }: Job, spec: JobSpec): Promise<BlobRef | undefined> {
  if (task === undefined) return undefined
  return await io.locks.withStep(record.id, io.blobs, async content => {
    const stored = await content.put(Buffer.from(JSON.stringify(taskOf(spec, record.chunkCount))))
    await io.blobs.sync()
    return stored
  })
}

/** Validates the assembler and parameters of a retry. Returns undefined when it changes neither. */
export async function resolveAssembly(
  io: CoordinatorIo,
  { user, spec }: JobRecord,
  { assembler: name, params: changed }: AssemblyChange
): Promise<Assembly | undefined> {
  if (name === undefined && changed?.assembler === undefined) return undefined
  const isSame = name === undefined || isBuiltin(spec.assembler, name)
  if (!isSame) {
    const engine = builtinEngines.assembler(name)
    if (engine === undefined)
      throw new NightshiftError('NS_E_BLOCK_UNKNOWN', `${name} is not a built-in assembler`, {
        remedy: `a retry can switch to: ${builtinEngines.names('assembler').join(', ')}`
      })
    if ('program' in engine) await checkProgram(io, engine)
  }
  const assembler = isSame ? spec.assembler : { builtin: name }
  const merged = Object.entries({ ...(isSame ? spec.params.assembler : {}), ...changed?.assembler })
  const params = Object.fromEntries(merged.filter(([key]) => changed?.assembler?.[key] !== null))
  return { assembler, params: await engineParams(assembler, 'assembler', params, user) }
}

function paramsTarget(block: Block): { name: string; paramsSchema: Block['paramsSchema'] } {
  return { name: `${block.manifest.name}@${block.manifest.version}`, paramsSchema: block.paramsSchema }
}

interface BlockLookup {
  readonly allowWasm: boolean
  /** the job is for the owner of this coordinator */
  readonly isOwner: boolean
  readonly unsent?: UnsentBlocks | undefined
}

async function findBlock(
  io: CoordinatorIo,
  name: string,
  kind: BlockKind,
  { allowWasm, isOwner, unsent }: BlockLookup
): Promise<Block> {
  const draft = unsent?.[kind]
  const block: Block =
    draft === undefined
      ? await io.blocks.find(name).catch((error: unknown) => {
          throw withEngineNames(error, kind)
        })
      : { ...draft, files: [], hash: UNKNOWN_HASH }
  requireCurrentRules(block.manifest)
  if (block.manifest.type !== kind) {
    throw new NightshiftError(
      'NS_E_BLOCK_INVALID',
      `${block.manifest.name} is of type "${block.manifest.type}", but is used as ${kind}`,
      { remedy: `name a block of type "${kind}"` }
    )
  }
  // the block may be unreferenced until the job is stored
  for (const { sha256 } of block.files) await io.locks.lock(sha256)
  await requireFiles(io, block)
  const { manifest } = block
  const platform = choosePlatform(manifest, allowWasm, why =>
    io.log.info({ block: manifest.name, why }, 'a block stays on containers')
  )
  checkIntegerWidth(block, platform)
  const { network } = manifest.platform_config
  // members must not reach the owner's private network
  const config = isOwner || network !== 'egress' ? {} : { network: 'internet' as const }
  // a member's container is as dangerous to the kernel in the owner's job
  const isOfMember =
    isOwner && platform === 'docker' && draft === undefined && !(await io.blocks.isPushedByOwner(block.hash))
  return {
    ...block,
    ...(isOfMember ? { isMembersContainer: true } : {}),
    manifest: compacted({ ...manifest, platform, platform_config: { ...manifest.platform_config, ...config } })
  }
}

/** Fails early: workers would treat a missing file as a transfer error and keep retrying every chunk. */
async function requireFiles({ blobs }: CoordinatorIo, { manifest, files }: Block): Promise<void> {
  for (const { path, sha256, size } of files)
    if ((await blobs.size(sha256)) !== size)
      throw new NightshiftError(
        'NS_E_BLOB_MISSING',
        `the file ${path} of ${manifest.name} is not stored here any more`,
        { remedy: 'push the block again' }
      )
}

/** Lists the built-in engines in the error, in case of a typo. */
export function withEngineNames(error: unknown, kind: BlockKind): unknown {
  if (!(error instanceof NightshiftError) || error.code !== 'NS_E_BLOCK_UNKNOWN' || kind === 'app') return error
  return new NightshiftError(
    error.code,
    `${error.message}; built-in ${kind}s are: ${builtinEngines.names(kind).join(', ')}`,
    { remedy: error.remedy }
  )
}

async function chooseEngine(
  io: CoordinatorIo,
  name: string,
  kind: 'partitioner' | 'assembler',
  search: BlockLookup & { readonly pinning: Pinning },
  source: readonly { readonly path: string }[] = []
): Promise<EngineChoice> {
  const builtin = kind === 'partitioner' ? builtinEngines.partitioner(name, source) : builtinEngines.assembler(name)
  if (builtin !== undefined) {
    if ('program' in builtin) await checkProgram(io, builtin)
    return { builtin: builtin.name }
  }
  const block = await findBlock(io, name, kind, search)
  if (!io.executors.has(block.manifest.platform)) {
    throw new NightshiftError(
      'NS_E_PLATFORM',
      `the ${kind} ${block.manifest.name} needs platform ${block.manifest.platform}, ` +
        'which this coordinator does not have',
      {
        remedy:
          block.manifest.platform === 'docker'
            ? 'if it needs only the Python standard library, submit with --allow-wasm'
            : 'use another engine'
      }
    )
  }
  return { block: await withPinnedAssets(io, block, search.pinning) }
}

async function engineParams(
  choice: EngineChoice,
  kind: 'partitioner' | 'assembler',
  params: Readonly<Record<string, unknown>>,
  user: string
): Promise<Record<string, unknown>> {
  if ('block' in choice) return await validateParams(paramsTarget(choice.block), params, user)
  const engine = builtinEngines[kind](choice.builtin)
  return await validateParams({ name: choice.builtin, paramsSchema: engine?.paramsSchema }, params, user)
}

/** Requires that the coordinator can run the app's result checker, if acceptance depends on it. */
function checkResultChecker(io: CoordinatorIo, { app, config }: JobSpec): void {
  const { determinism, name, platform } = app.manifest
  checkComparisonSettings({ app, config })
  checkJobRules({ app, config })
  if (resultCheckerOf(app.manifest) === undefined) return
  if (determinism === 'self-checked' && (config.replicas ?? 1) > 1) {
    throw new NightshiftError(
      'NS_E_CONFIG',
      `results of ${name} need not agree: its own checker checks each of them (determinism "self-checked")`,
      { remedy: 'submit without --replicas' }
    )
  }
  const skipsChecker =
    config.trust === 'private' || config.trust === 'local' || (determinism === 'fuzzy' && config.replicas === 1)
  if (skipsChecker || io.executors.has(platform)) return
  throw new NightshiftError(
    'NS_E_PLATFORM',
    `${name} checks its own results (determinism "${determinism}"), with a script this coordinator cannot run: ` +
      `it has no platform ${platform}`,
    {
      remedy:
        'submit to a coordinator that has it, or with --trust private, for workers allowed by "coordinator --trust"'
    }
  )
}

/**
 * Only the owner may use the host platform, or containers that could crash the coordinator, which runs engines and
 * some chunks of any app.
 */
function checkPlatforms(io: CoordinatorIo, spec: JobSpec, user: string): void {
  for (const block of blocksOf(spec)) requireSandboxFor(io, user, block)
  if (user === io.state.config.user) return
  const block = blocksOf(spec).find(({ manifest }) => manifest.platform === 'host')
  if (block === undefined) return
  throw new NightshiftError(
    'NS_E_FORBIDDEN',
    `${block.manifest.name} calls programs of the machines themselves (platform "host"), ` +
      'which only the owner of this coordinator may',
    { remedy: 'put what it needs into a container image and use platform "docker"' }
  )
}

/**
 * A worker can read the secrets of an app, so only trusted workers may run it.
 * @throws NS_E_CONFIG if untrusted workers are allowed, NS_E_SECRET if a secret is missing
 */
async function checkSecrets(io: CoordinatorIo, spec: JobSpec, user: string): Promise<void> {
  const { trust } = spec.config
  const isPrivate = trust === 'private' || trust === 'local' || io.state.config.ownOnly === true
  for (const block of blocksOf(spec)) {
    const ids = secretsOf(block)
    if (ids.length === 0) continue
    if (!isPrivate)
      throw new NightshiftError(
        'NS_E_CONFIG',
        `${block.manifest.name} asks for the secrets ${ids.join(', ')}, which untrusted workers could read: ` +
          `a job with --trust ${trust} gets none`,
        { remedy: 'submit with --trust private, for machines that you trust, or take the secrets out of the block' }
      )
    await io.secrets(user, ids)
  }
}

async function checkSource(io: CoordinatorIo, spec: JobSpec): Promise<void> {
  const seen = new Set<string>()
  for (const file of spec.source) {
    if (seen.has(file.path)) throw new NightshiftError('NS_E_INPUT_UNREADABLE', `the input names ${file.path} twice`)
    seen.add(file.path)
    if ((await io.blobs.size(file.sha256)) !== file.size) throw inputNotUploaded(file.path)
  }
}

export function inputNotUploaded(path: string): NightshiftError {
  return new NightshiftError('NS_E_BLOB_MISSING', `the input file ${path} was not uploaded`, {
    remedy: 'upload every file before the job'
  })
}
