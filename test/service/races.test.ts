import { randomBytes } from 'node:crypto'
import { Readable } from 'node:stream'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { JobAccess } from '../../src/coordinator/access/jobs.ts'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import { resolveJobRequest } from '../../src/coordinator/io/submit.ts'
import { ENGINE_WITHOUT_LIMITS } from '../../src/runtime/containers/exposure.ts'
import type { Executor } from '../../src/model/task.ts'
import { newJob } from '../../src/coordinator/jobs.ts'
import { secretsOf } from '../../src/model/block.ts'
import { systemClock as clock, systemRandom as random } from '../../src/node/system-services.ts'
import { Catalog } from '../../src/service/catalog.ts'
import { ContentRights } from '../../src/service/content-rights.ts'
import { JobList } from '../../src/service/job-list.ts'
import { Orders } from '../../src/service/orders.ts'
import { UserRegistry } from '../../src/service/users.ts'
import type { User } from '../../src/service/records.ts'
import { openServiceParts } from '../../src/service/service.ts'
import { ServiceKey } from '../../src/service/service-key.ts'
import { Sessions } from '../../src/service/sessions.ts'
import { DELIVERIES } from '../../src/service/tables.ts'
import { Templates } from '../../src/service/templates.ts'
import { Webhooks } from '../../src/service/webhooks.ts'
import { DiskReserve, noSpace } from '../../src/fs/disk-reserve.ts'
import { openPlainStore } from '../support/plain-store.ts'
import { Bench } from '../coordinator/support.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import { folder } from '../support/folder.ts'
import buildWhenChanged from '../support/build.ts'

buildWhenChanged()

const member = (id: string): User => ({ id, name: id, email: '', role: 'member', createdAt: 0 })
/** Grants every user access to all content. */
const rights = new ContentRights({ isOf: async () => true }, async () => [])

it('keeps a user disabled despite a concurrent profile update', async () => {
  const store = await openPlainStore(await folder())
  onTestFinished(async () => {
    await store.close()
  })
  const people = await UserRegistry.open({ store, clock, random, key: new ServiceKey(randomBytes(32)) })
  await people.addUser({ id: 'eve', role: 'admin' })
  const { key } = await people.createKey('eve', 'a key')
  await Promise.all([
    people.changeUser('eve', { disabled: true, role: 'member' }),
    people.changeUser('eve', { email: 'eve@example.org' }),
    people.signIn(key)
  ])
  expect(people.user('eve')).toMatchObject({ disabled: true, role: 'member', email: 'eve@example.org' })
})

it('coalesces concurrent sign-ins of a user into one write', async () => {
  const { store } = await openParts()
  const people = await UserRegistry.open({ store, clock, random, key: new ServiceKey(randomBytes(32)) })
  await people.addUser(member('eve'))
  const { key } = await people.createKey('eve', 'a key')
  const batch = vi.spyOn(store, 'batch')
  await Promise.all(Array.from({ length: 20 }, async () => await people.signIn(key)))
  expect(batch).toHaveBeenCalledOnce()
  await people.signIn(key)
  expect(batch).toHaveBeenCalledTimes(2)
})

it('evicts each old session once under concurrent sign-ins', async () => {
  const { store } = await openParts()
  const sessions = await Sessions.open({ store, clock, random })
  const batch = vi.spyOn(store, 'batch')
  for (let round = 0; round < 2; round++)
    await Promise.all(Array.from({ length: 150 }, async () => await sessions.begin({ userId: 'eve' }, true)))
  expect(Math.max(...batch.mock.calls.map(([writes]) => writes.length))).toBe(2)
})

it('pins the checked block when its tag is reassigned (TOCTOU)', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => {
    await bench.close()
  })
  const { store, blocks } = bench.io
  const catalog = new Catalog(store, clock, blocks, rights)
  const file = await bench.put('pass')
  const push = async (secrets: string[]): Promise<unknown> =>
    await catalog.push(member('eve'), {
      manifest: { ...MANIFEST, entrypoint: file.path, platform_config: { secrets } },
      files: [file],
      register: true,
      replace: true
    })
  await push([])
  await catalog.setPublic(member('eve'), 'tool', true)
  const name = await catalog.resolve(member('zoe'), 'tool', 'app')
  await push(['API_KEY'])
  expect(secretsOf(await blocks.find(name))).toEqual([])
  await expect(catalog.resolve(member('zoe'), 'tool', 'app')).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
})

it('does not resolve to an unchecked block pushed during the lookup', async () => {
  const { bench, store } = await openParts()
  const { blocks } = bench.io
  const catalog = new Catalog(store, clock, blocks, rights)
  const owner: User = { ...member('local'), role: 'admin' }
  // An unresolved name could refer to anyone's block a moment later.
  await expect(catalog.resolve(owner, 'tool', 'app')).rejects.toMatchObject({ code: 'NS_E_BLOCK_UNKNOWN' })

  const file = await bench.put('pass')
  const manifest = { ...MANIFEST, entrypoint: file.path, platform_config: { secrets: ['API_KEY'] } }
  let pushing: Promise<unknown> | undefined
  // At this point the owners have been read but the blocks have not.
  vi.spyOn(blocks, 'list').mockImplementationOnce(async () => {
    pushing = catalog.push(member('eve'), { manifest, files: [file], register: true })
    await Promise.race([pushing, delay(500)])
    return await blocks.list()
  })
  await expect(catalog.resolve(owner, 'tool', 'app')).rejects.toMatchObject({ code: 'NS_E_BLOCK_UNKNOWN' })
  await pushing
})

it('gives a block name to one user under concurrent pushes', async () => {
  const { bench, store } = await openParts()
  const catalog = new Catalog(store, clock, bench.io.blocks, rights)
  const file = await bench.put('pass')
  const push = async (user: string, version: string, paramsSchema?: object): Promise<unknown> =>
    await catalog.push(member(user), {
      manifest: { ...MANIFEST, version, entrypoint: file.path, platform_config: {} },
      files: [file],
      ...(paramsSchema === undefined ? {} : { paramsSchema: paramsSchema as Record<string, unknown> }),
      register: true
    })
  // Schema validation makes the first push finish last.
  const results = await Promise.allSettled([push('eve', '9.0', { type: 'object' }), push('zoe', '1.0')])
  expect(results.map(({ status }) => status)).toEqual(['rejected', 'fulfilled'])
  expect((await catalog.list({ ...member('ada'), role: 'admin' })).map(({ owner }) => owner)).toEqual(['zoe'])
})

it('rejects a push by the owner that a higher version of a member would shadow', async () => {
  const { bench, store } = await openParts()
  const catalog = new Catalog(store, clock, bench.io.blocks, rights)
  const file = await bench.put('pass')
  const owner: User = { ...member('local'), role: 'admin' }
  const push = async (user: User, version: string): Promise<{ hash: string }> =>
    await catalog.push(user, {
      manifest: { ...MANIFEST, version, entrypoint: file.path, platform_config: {} },
      files: [file],
      register: true
    })
  await push(member('eve'), '9.9')
  await expect(push(owner, '1.0')).rejects.toMatchObject({ code: 'NS_E_BLOCK_EXISTS' })
  // Eve can reactivate it at any time.
  await catalog.setActive(member('eve'), 'tool@9.9', false)
  await expect(push(owner, '1.0')).rejects.toMatchObject({ code: 'NS_E_BLOCK_EXISTS' })
  const { hash } = await push(owner, '10.0')
  expect(await catalog.resolve(owner, 'tool', 'app')).toBe(`sha256:${hash}`)
})

async function withPublicAppOfEve() {
  const { bench, store } = await openParts()
  const { blocks } = bench.io
  const catalog = new Catalog(store, clock, blocks, rights)
  const push = async (user: User): Promise<void> => {
    const file = await bench.put(user.id)
    const manifest = { ...MANIFEST, entrypoint: file.path, platform_config: {} }
    await catalog.push(user, { manifest, files: [file], register: true, replace: true })
  }
  await push(member('eve'))
  await catalog.setPublic(member('eve'), 'tool', true)
  return { catalog, blocks, push }
}

it('does not inherit public visibility when taking over the tag of a member', async () => {
  const { catalog, push } = await withPublicAppOfEve()
  await push(member('eve'))
  expect(await catalog.list(member('zoe'))).toHaveLength(1)
  await push({ ...member('local'), role: 'admin' })
  expect(await catalog.list(member('zoe'))).toEqual([])
})

it('does not leak a replacement app to a concurrent listing by the previous owner', async () => {
  const { catalog, blocks, push } = await withPublicAppOfEve()
  // At this point the owners have been read but the blocks have not.
  vi.spyOn(blocks, 'list').mockImplementationOnce(async () => {
    await push({ ...member('local'), role: 'admin' })
    return await blocks.list()
  })
  expect(await catalog.list(member('eve'))).toEqual([])
})

it('deletes an orphaned delivery of a removed webhook', async () => {
  const { store, jobs, parts, log } = await openParts()
  const left = { id: 'msg_1', webhookId: 'wh_1', seq: 1, body: '{}', madeAt: clock.now(), failures: 0, nextAt: 0 }
  await store.batch([DELIVERIES.put(['wh_1', 1], left)])
  const webhooks = await Webhooks.open({ ...parts, store, jobs, clock, random, log, list: new JobList(jobs) })
  onTestFinished(async () => {
    await webhooks.close()
  })
  await vi.waitFor(async () => {
    expect(await DELIVERIES.get(store, ['wh_1', 1])).toBeUndefined()
  })
})

it('keeps an upload across a restart only until its job has ingested it', async () => {
  const { store, jobs, parts, bench } = await openParts()
  const { uploads } = parts
  const { signal } = new AbortController()
  const [copied, there] = [await bench.job(jobId('c'), 'SUBMITTED'), await bench.job(jobId('t'), 'RUNNING')]
  copied.record.spec = { ...copied.record.spec, source: [] }
  there.record.spec = { ...there.record.spec, source: [await bench.put('text')] }
  const ids = [copied.record.id, there.record.id, jobId('r')]
  for (const id of ids) await uploads.write(id, 0, Readable.from([Buffer.from('text')]), signal)
  const { orders } = await openOrders({ store, jobs, parts, bench })
  expect(await Promise.all(ids.map(async id => await uploads.size(id)))).toEqual([4, 0, 0])
  expect(ids.map(id => orders.wantsUpload(id))).toEqual([true, false, false])
})

it('restricts the egress of member jobs to the internet', async () => {
  const { bench } = await openParts()
  const file = await bench.put('pass')
  const manifest = { ...MANIFEST, entrypoint: file.path, platform_config: { network: 'egress' as const } }
  const { hash } = await bench.io.blocks.push({ manifest, files: [file], register: false })
  const { spec } = simulatedJob(jobId('n'))
  const request = { ...spec, source: [], app: `sha256:${hash}`, partitioner: 'passthrough', assembler: 'passthrough' }
  const networkOf = async (user: string): Promise<unknown> =>
    (await resolveJobRequest(bench.io, request, { user })).spec.app.manifest.platform_config.network
  expect([await networkOf('local'), await networkOf('eve')]).toEqual(['egress', 'internet'])
})

it('rejects the container of a member if it could crash the coordinator', async () => {
  const { bench } = await openParts()
  const file = await bench.put('pass')
  const manifest = {
    ...MANIFEST,
    entrypoint: file.path,
    platform: 'docker' as const,
    platform_config: { container: 'a/b:1' }
  }
  const { hash } = await bench.io.blocks.push({ manifest, files: [file], register: false })
  const { spec } = simulatedJob(jobId('n'))
  const request = { ...spec, source: [], app: `sha256:${hash}`, partitioner: 'passthrough', assembler: 'passthrough' }
  const containers = { exposure: ENGINE_WITHOUT_LIMITS } as Executor
  const io = { ...bench.io, executors: new Map([['docker', containers]]) }
  await expect(resolveJobRequest(io, request, { user: 'eve' })).rejects.toThrow(/containers only for its owner/)
})

it('forbids other users to run the network-enabled app of a member', async () => {
  const { bench, store } = await openParts()
  const catalog = new Catalog(store, clock, bench.io.blocks, rights)
  const file = await bench.put('pass')
  const owner: User = { ...member('local'), role: 'admin' }
  const push = async (user: User, name: string): Promise<string> => {
    const manifest = { ...MANIFEST, name, entrypoint: file.path, platform_config: { network: 'egress' as const } }
    await catalog.push(user, { manifest, files: [file], register: true })
    await catalog.setPublic(user, name, true)
    return name
  }
  const theirs = await push(member('eve'), 'theirs')
  await expect(catalog.resolve(owner, theirs, 'app')).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
  await expect(catalog.resolve(member('zoe'), theirs, 'app')).rejects.toThrow(/could send your data to the internet$/)
  expect(await catalog.resolve(owner, await push(owner, 'mine'), 'app')).toMatch(/^sha256:/)
})

it('denies member secrets to the app of an administrator who starts or retries the job', async () => {
  const opened = await openParts()
  const { people, catalog, orders } = await openOrders(opened)
  const zoe = await people.addUser({ id: 'zoe', role: 'member' })
  const ada = await people.addUser({ id: 'ada', role: 'admin' })
  const file = await opened.bench.put('pass')
  const manifest = { ...MANIFEST, entrypoint: file.path, platform_config: { secrets: ['KEY'] } }
  const { hash } = await catalog.push(ada, { manifest, files: [file], register: false })
  const app = `sha256:${hash}`
  const { order } = await orders.create(zoe, { app })
  await expect(orders.run(ada, order.id)).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
  const failed = jobId('f')
  opened.bench.io.state.jobs.set(failed, newJob({ ...simulatedJob(failed), user: 'zoe', state: 'FAILED' }))
  await expect(orders.retry(ada, failed, { app })).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
})

it('lets only its owner modify a job, since it runs with their secrets', async () => {
  const { people, orders } = await openOrders(await openParts())
  const ada = await people.addUser({ id: 'ada', role: 'admin' })
  const { order } = await orders.create(people.user('local'), { app: 'tool' })
  const dataSource = { dataSourceDescriptor: 'url', params: { url: 'https://ada.example/', secretId: 'key-of-owner' } }
  await expect(orders.change(ada, order.id, { dataSource })).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
  await expect(orders.create(ada, { dataSource }, { id: order.id })).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
  expect((await orders.change(people.user('local'), order.id, { name: 'mine' })).order).toMatchObject({ name: 'mine' })
})

it('seals a URL password that has no user name', async () => {
  const { places } = (await openParts()).parts
  const location = { dataSourceDescriptor: 'url', params: { url: 'https://:password@example.org/file' } }
  expect(JSON.stringify(places.sealed('zoe', location))).not.toContain('password')
})

it.each([
  ['url', { url: `https://${'語'.repeat(9000)}` }],
  ['s3', { bucketName: 'data', endpoint: `https://${'語'.repeat(9000)}` }],
  ['gcs', { bucketName: `${'/'.repeat(9000)}a`, secretKey: '{"client_email":"a@b","private_key":"c"}' }]
])('rejects a %s location with oversized strings', async (kind, params) => {
  const { places } = (await openParts()).parts
  const location = { dataSourceDescriptor: kind, params }
  await expect(places.open({ id: '', user: 'eve' }, location)).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
  expect(() => places.sealed('eve', location)).toThrow('characters')
})

it.each(['gcs', 'azure'])(
  'allows only the owner a custom %s endpoint, whose SDK reads unbounded responses',
  async kind => {
    const { places, secrets } = (await openParts()).parts
    const open = async (user: string) => {
      const secret = {
        id: 'a',
        name: '',
        secretType: kind,
        accessKey: 'abc',
        params: { endpoint: 'http://127.0.0.1:1' }
      }
      await secrets.set(user, secret, '{"client_email":"a@b","private_key":"c"}')
      const location = { dataSourceDescriptor: kind, params: { bucketName: 'b', secretId: 'a' } }
      return await places.open({ id: '', user }, location)
    }
    await expect(open('eve')).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    await open('local')
  }
)

it('retains a block that only a draft or template references', async () => {
  const opened = await openParts()
  const { people, templates, orders } = await openOrders(opened)
  const zoe = await people.addUser({ id: 'zoe', role: 'member' })
  const [first, second] = ['1', '2'].map(digit => digit.repeat(64))
  await orders.create(zoe, { app: `sha256:${first}` })
  await templates.set('zoe', { id: 'mine', app: `sha256:${second}` })
  expect(await orders.referencedBlocks()).toEqual(new Set([first, second]))
})

it('keeps the state and memory accounting of a job that starts during an update', async () => {
  const opened = await openParts()
  const { state } = opened.bench.io
  const { people, catalog, orders, list } = await openOrders(opened)
  const request = async (event: CoordinatorEvent): Promise<void> => {
    if (event.kind === 'submit') state.jobs.set(event.record.id, newJob({ ...event.record, state: 'FAILED' }))
    const { record } = state.jobs.get(event.kind === 'retry' ? event.jobId : '') ?? {}
    if (event.kind === 'retry' && record !== undefined)
      record.spec = { ...record.spec, app: event.replacement?.app ?? record.spec.app }
  }
  Object.assign(opened.bench.io, { request })
  const zoe = await people.addUser({ id: 'zoe', role: 'member' })
  const file = await opened.bench.put('pass')
  const push = async (description: string): Promise<string> => {
    const manifest = { ...MANIFEST, entrypoint: file.path, platform_config: {}, description }
    return `sha256:${(await catalog.push(zoe, { manifest, files: [file], register: false })).hash}`
  }
  const { order } = await orders.create(zoe, { app: await push(''), config: { trust: 'open', allowWasm: true } })
  const check = vi.spyOn(catalog, 'checkParams').mockImplementation(async () => {
    await orders.run(zoe, order.id)
  })
  await expect(orders.change(zoe, order.id, { params: { app: {} } })).rejects.toMatchObject({ code: 'NS_E_JOB_STATE' })
  check.mockRestore()
  const second = (await orders.create(zoe, { ...order, name: 'second' })).order
  vi.spyOn(opened.store, 'batch').mockImplementationOnce(async () => {
    await orders.run(zoe, second.id)
  })
  await expect(orders.change(zoe, second.id, { name: 'third' })).rejects.toMatchObject({ code: 'NS_E_JOB_STATE' })
  expect(list.get(zoe, second.id).order).toMatchObject({
    name: 'second',
    isStarted: true,
    jobBytes: expect.any(Number)
  })
  const { jobBytes = 0, isStarted } = list.get(zoe, order.id).order
  expect([isStarted, jobBytes > 0]).toEqual([true, true])
  const retried = await orders.retry(zoe, order.id, { app: await push('a'.repeat(100_000)) })
  expect(retried.order.jobBytes).toBeGreaterThan(100_000)
})

it('reserves a job id while its submission is pending', async () => {
  const opened = await openParts()
  const { people, catalog, orders } = await openOrders(opened)
  const eve = await people.addUser({ id: 'eve', role: 'member' })
  const id = jobId('a')
  const take = async (): Promise<unknown> => await orders.create(member('zoe'), { app: 'tool' }, { id })
  let meanwhile: unknown
  // Eve's own registry could stall this until Zoe has uploaded her data.
  vi.spyOn(catalog, 'resolve').mockImplementationOnce(async () => {
    meanwhile = await take().catch((error: unknown) => error)
    throw new Error('no image')
  })
  await expect(orders.create(eve, { app: 'tool' }, { id, startsNow: true })).rejects.toThrow('no image')
  expect(meanwhile).toMatchObject({ code: 'NS_E_JOB_UNKNOWN' })
  await expect(take()).resolves.toMatchObject({ order: { user: 'zoe' } })
})

it('does not start a job whose record would use the disk reserve', async () => {
  const opened = await openParts()
  const { people, catalog, orders } = await openOrders(opened)
  const zoe = await people.addUser({ id: 'zoe', role: 'member' })
  const file = await opened.bench.put('pass')
  const manifest = { ...MANIFEST, entrypoint: file.path, platform_config: {} }
  const { hash } = await catalog.push(zoe, { manifest, files: [file], register: false })
  const { order } = await orders.create(zoe, { app: `sha256:${hash}`, config: { trust: 'open', allowWasm: true } })
  const full = vi.spyOn(DiskReserve.prototype, 'admit').mockRejectedValue(noSpace('the coordinator'))
  await expect(orders.run(zoe, order.id)).rejects.toMatchObject({ code: 'NS_E_DISK' })
  full.mockRestore()
})

const MANIFEST = {
  name: 'tool',
  version: '1.0',
  type: 'app' as const,
  description: '',
  platform: 'python-wasm' as const,
  device_requirements: {},
  determinism: 'bitwise' as const
}
const jobId = (letter: string): string => `j-${letter.repeat(16)}`

async function openOrders({ store, jobs, parts, bench }: Omit<Awaited<ReturnType<typeof openParts>>, 'log'>) {
  const templates = new Templates(store, clock, { sealedIn: (_, template) => template })
  const catalog = new Catalog(store, clock, bench.io.blocks, rights)
  const people = await UserRegistry.open({ store, clock, random, key: parts.key })
  const list = new JobList(jobs)
  const orders = await Orders.open({ ...parts, store, people, jobs, list, templates, catalog, rights, clock, random })
  return { people, templates, catalog, orders, list }
}

async function openParts() {
  const bench = await Bench.open()
  const { store, log } = bench.io
  const parts = await openServiceParts({ dataDir: await folder(), store, clock, random, log, allowInnerSources: true })
  onTestFinished(async () => {
    await parts.connections.close()
    await bench.close()
  })
  return { bench, store, log, parts, jobs: new JobAccess(bench.io) }
}
