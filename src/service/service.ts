import { join } from 'node:path'
import type { CoordinatorAccess } from '../coordinator/access/coordinator-access.ts'
import type { Clock, Random, Store } from '../model/services.ts'
import { type Connections, openConnections } from '../network/network-guard.ts'
import { DiskReserve, requireDatabaseSpace } from '../fs/disk-reserve.ts'
import type { Logger } from '../util/logger.ts'
import { Catalog } from './catalog.ts'
import { ContentRights } from './content-rights.ts'
import { Coupons } from './coupons.ts'
import { Invitations } from './invitations.ts'
import { JobList } from './job-list.ts'
import type { JobSource } from './job-source.ts'
import { JoinCodes } from './join-codes.ts'
import { JoinTokens } from './join-tokens.ts'
import { OpenJobs } from './open-jobs.ts'
import { Orders } from './orders.ts'
import { Pipelines } from './pipelines.ts'
import type { Pools } from './pools/pools.ts'
import { UserRegistry } from './users.ts'
import { LocationResolver } from './location-resolver.ts'
import { Secrets } from './secrets.ts'
import { Sessions } from './sessions.ts'
import { loadServiceKey, type ServiceKey } from './service-key.ts'
import { Templates } from './templates.ts'
import { Uploads } from './uploads.ts'
import { Webhooks } from './webhooks.ts'
import { LabPage } from './lab-page.ts'
import type { ProblemList } from './problems/problems.ts'
import { OutputDownloads } from './downloads.ts'

export interface ServiceOptions {
  readonly dataDir: string
  readonly store: Store
  readonly clock: Clock
  readonly random: Random
  /** allows data sources at private addresses (disables the SSRF guard) */
  readonly allowInnerSources: boolean
  /** public addresses of the local network's routers, treated as private; default: none */
  readonly routers?: () => readonly string[]
  readonly log: Logger
  /** the worker that `up` has started on this machine */
  readonly colocatedWorker?: string | undefined
  /** key of the coordinator's private network */
  readonly networkKey?: Uint8Array
  /** the public page's TLS certificate, PEM */
  readonly certificate?: string | undefined
}

/** Components that jobs depend on, opened before the coordinator starts. */
export interface ServiceParts {
  readonly key: ServiceKey
  readonly secrets: Secrets
  readonly uploads: Uploads
  readonly places: LocationResolver
  readonly connections: Connections
  /** store for large or numerous records; respects the disk reserve */
  readonly records: Store
  /** @throws NS_E_DISK while a write would wait for space */
  readonly requireSpace: () => Promise<void>
}

export async function openServiceParts({
  dataDir,
  store,
  clock,
  allowInnerSources,
  routers
}: ServiceOptions): Promise<ServiceParts> {
  const key = await loadServiceKey(dataDir)
  const records = withDiskReserve(store, new DiskReserve(dataDir))
  const secrets = new Secrets(records, key, clock)
  const uploads = new Uploads(join(dataDir, 'uploads'))
  const connections = openConnections(allowInnerSources, routers)
  const places = new LocationResolver({ secrets, key, uploads, connections })
  const requireSpace = async (): Promise<void> => await requireDatabaseSpace(dataDir)
  return { key, secrets, uploads, connections, records, places, requireSpace }
}

/** Keeps users' writes out of the disk reserve, since a full disk stalls the coordinator. Deletes always pass. */
function withDiskReserve(store: Store, reserve: DiskReserve): Store {
  return {
    get: async key => await store.get(key),
    range: bounds => store.range(bounds),
    close: async () => await store.close(),
    batch: async writes => {
      const bytes = writes.reduce((sum, { value = '' }) => sum + value.length, 0)
      if (bytes === 0) await store.batch(writes)
      else await reserve.record(bytes, async () => await store.batch(writes))
    }
  }
}

/** The multi-user service layer behind the HTTP API. */
export interface Service extends ServiceParts {
  readonly coordinator: CoordinatorAccess
  readonly people: UserRegistry
  readonly sessions: Sessions
  readonly joinCodes: JoinCodes
  readonly joinTokens: JoinTokens
  readonly invitations: Invitations
  readonly page: LabPage
  readonly templates: Templates
  readonly orders: Orders
  readonly openJobs: OpenJobs
  readonly jobList: JobList
  readonly downloads: OutputDownloads
  readonly pipelines: Pipelines
  /** apps and engines */
  readonly catalog: Catalog
  readonly rights: ContentRights
  readonly coupons: Coupons
  readonly webhooks: Webhooks
  readonly problems: ProblemList
  readonly pools: Pools
  /** Makes a consistent copy of the data directory inside it, for `nightshift backup`. */
  readonly takeSnapshot: () => Promise<object>
}

export async function openService(
  { store, dataDir, clock, random, log, networkKey, colocatedWorker, certificate }: ServiceOptions,
  parts: ServiceParts,
  coordinator: CoordinatorAccess,
  commands: JobSource
): Promise<Omit<Service, 'problems' | 'pools' | 'takeSnapshot'>> {
  const { key, uploads, places, connections, records } = parts
  const context = { store: records, key, clock, random }
  const people = await UserRegistry.open({ ...context, urgentStore: store })
  const joinCodes = new JoinCodes({
    key,
    clock,
    coordinator,
    machineName: () => coordinator.workers().find(({ peer }) => peer === colocatedWorker)?.name,
    ...(networkKey === undefined ? {} : { networkKey })
  })
  const sessions = await Sessions.open({ store, clock, random })
  const joinTokens = await JoinTokens.open({ ...context, store, codes: joinCodes, workers: coordinator.ephemeral })
  const invitations = await Invitations.open({ store, clock, random, people, coordinator, joinCodes, certificate })
  const templates = new Templates(records, clock, places)
  const { jobs, blocks, ledger } = coordinator
  const rights = new ContentRights(coordinator.content, async user => await catalog.list(user))
  const catalog: Catalog = new Catalog(records, clock, blocks, rights)
  const jobList = new JobList(jobs, commands)
  const orders = await Orders.open({
    ...context,
    people,
    jobs,
    list: jobList,
    templates,
    catalog,
    rights,
    uploads,
    places
  })
  const coupons = new Coupons(store, clock, random, ledger)
  const isAdmin = (id: string): boolean => people.isAdmin(id)
  const webhooks = await Webhooks.open({ ...context, jobs, list: jobList, isAdmin, connections, log })
  return {
    ...parts,
    coordinator,
    people,
    sessions,
    joinCodes,
    joinTokens,
    invitations,
    page: await LabPage.open({ store, dataDir, clock, jobList, coordinator, invitations }),
    templates,
    orders,
    openJobs: new OpenJobs({ jobs, access: coordinator.openJobs, list: jobList, orders, rights }),
    jobList,
    downloads: new OutputDownloads(coordinator),
    pipelines: new Pipelines({ jobs, list: jobList, log }),
    catalog,
    rights,
    coupons,
    webhooks
  }
}
