import { randomBytes } from 'node:crypto'
import { expect, it, onTestFinished, vi } from 'vitest'
import { systemClock as clock, systemRandom as random } from '../../src/node/system-services.ts'
import type { JobAccess } from '../../src/coordinator/access/jobs.ts'
import { JobList } from '../../src/service/job-list.ts'
import type { Order } from '../../src/service/stored-order.ts'
import { UserRegistry } from '../../src/service/users.ts'
import { Secrets } from '../../src/service/secrets.ts'
import { ServiceKey } from '../../src/service/service-key.ts'
import { API_KEYS } from '../../src/service/tables.ts'
import { Templates } from '../../src/service/templates.ts'
import { openPlainStore } from '../support/plain-store.ts'
import { folder } from '../support/folder.ts'

async function openStore() {
  const store = await openPlainStore(await folder())
  onTestFinished(async () => {
    await store.close()
  })
  return store
}

it('allows replacing a secret at the quota', async () => {
  const secrets = new Secrets(await openStore(), new ServiceKey(randomBytes(32)), clock)
  const set = async (i: number, key: string): Promise<void> => {
    await secrets.set('zoe', { id: `s${i}`, name: '', secretType: 'other', accessKey: '', params: {} }, key)
  }
  for (let i = 0; i < 100; i++) await set(i, 'old')
  await expect(set(100, 'one more')).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
  await set(7, 'new')
  expect(await secrets.login('zoe', 's7')).toMatchObject({ secretKey: 'new' })
})

it('allows an HTTP secret and a bucket secret with the same id', async () => {
  const secrets = new Secrets(await openStore(), new ServiceKey(randomBytes(32)), clock)
  for (const secretType of ['http', 's3'])
    await secrets.set('zoe', { id: 'a', name: '', secretType, accessKey: '', params: {} }, secretType)
  expect(await secrets.login('zoe', 'a')).toMatchObject({ secretKey: 's3' })
  expect(await secrets.webLogin('zoe', 'a')).toMatchObject({ secretKey: 'http' })
})

it('rejects an expired secret but allows deleting it', async () => {
  const secrets = new Secrets(await openStore(), new ServiceKey(randomBytes(32)), clock)
  await secrets.set('zoe', { id: 'a', name: '', secretType: 'other', accessKey: '', params: {}, expiresAt: 1 }, 'key')
  await expect(secrets.login('zoe', 'a')).rejects.toThrow('has expired')
  await expect(secrets.variables('zoe', ['a'])).rejects.toThrow('has expired')
  await secrets.delete('zoe', 'other', 'a')
  expect(await secrets.list('zoe')).toEqual([])
})

it.each([
  ['an unknown field', { params: {}, notes: Array.from({ length: 10_000 }, () => ({})) }],
  ['many params', { params: Object.fromEntries(Array.from({ length: 10_000 }, (_, i) => [`p${i}`, ''])) }]
])('rejects a secret that is oversized through %s', async (_, long) => {
  const secrets = new Secrets(await openStore(), new ServiceKey(randomBytes(32)), clock)
  const secret = { id: 'a', name: '', secretType: 'other', accessKey: '', ...long }
  await expect(secrets.set('eve', secret, 'key')).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
})

it('evicts revoked keys at the quota', async () => {
  const store = await openStore()
  const keys = Array.from({ length: 1000 }, (_, i) => ({
    id: `k${i}`,
    name: '',
    userId: 'zoe',
    hash: `${i}`,
    issuedAt: 0
  }))
  await store.batch(keys.map(key => API_KEYS.put(key.id, key)))
  const people = await UserRegistry.open({ store, key: new ServiceKey(randomBytes(32)), clock, random })
  const zoe = await people.addUser({ id: 'zoe', role: 'member' })
  await expect(people.createKey('zoe', 'one more')).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
  await people.revokeKey(zoe, 'k7')
  await people.createKey('zoe', 'one more')
  expect(people.keysOf('zoe')).toHaveLength(1000)
  expect(people.keysOf('zoe').map(({ id }) => id)).not.toContain('k7')
})

it('lists one template per id, with those of other members last', async () => {
  let time = 0
  const later = { ...clock, now: () => time++ }
  const templates = new Templates(await openStore(), later, { sealedIn: (_, template) => template })
  const ids = { ida: ['c'], eve: ['a', 'b', 'c'], local: ['a', 'b'], zoe: ['a'] }
  for (const [user, own] of Object.entries(ids))
    for (const id of own) await templates.set(user, { id, app: 'words', isPublic: true })
  const listed = await templates.list('zoe')
  expect(listed.map(({ id, owner }) => `${id} of ${owner}`)).toEqual(['a of zoe', 'b of local', 'c of ida'])
})

it('does not let a template published later shadow an earlier public one', async () => {
  let time = 0
  const later = { ...clock, now: () => time++ }
  const templates = new Templates(await openStore(), later, { sealedIn: (_, template) => template })
  await templates.set('eve', { id: 'words', app: 'trap', publicSince: -1 })
  await templates.set('ida', { id: 'words', app: 'words', isPublic: true })
  await templates.set('eve', { id: 'words', app: 'trap', isPublic: true, publicSince: -1 })
  await templates.set('ida', { id: 'words', app: 'words', description: 'changed' })
  expect(await templates.get('zoe', 'words')).toMatchObject({ owner: 'ida' })
})

it('updates the template cache without copying other entries', async () => {
  const store = await openStore()
  const templates = new Templates(store, clock, { sealedIn: (_, template) => template })
  for (const id of ['d', 'b\ud800', 'c']) await templates.set('eve', { id, app: 'words' })
  const before = await templates.get('eve', 'd')
  await templates.delete('eve', 'c')
  await templates.set('eve', { id: 'b\ud801', app: 'words' })
  expect(await templates.get('eve', 'd')).toBe(before)
  expect(await templates.all()).toEqual(await new Templates(store, clock, { sealedIn: (_, same) => same }).all())
})

it('reloads templates after a failed read', async () => {
  const store = await openStore()
  const templates = new Templates(store, clock, { sealedIn: (_, template) => template })
  vi.spyOn(store, 'range').mockImplementationOnce(() => {
    throw new Error('too many open files')
  })
  await expect(templates.all()).rejects.toThrow('too many open files')
  expect(await templates.all()).toEqual([])
})

it('strips cost settings from the public template of another member', async () => {
  const templates = new Templates(await openStore(), clock, { sealedIn: (_, template) => template })
  const config = { budget: '1000', maxPrice: '1000', replicas: 7, taskTimeout: 60 }
  await templates.set('eve', { id: 'words', app: 'words', isPublic: true, config })
  expect((await templates.get('zoe', 'words')).config).toEqual({ taskTimeout: 60 })
  expect((await templates.get('eve', 'words')).config).toEqual(config)
})

it('strips unknown fields from a public template for other users', async () => {
  const templates = new Templates(await openStore(), clock, { sealedIn: (_, template) => template })
  const own = await templates.set('eve', { id: 'a', app: 'a', isPublic: true, 3200: 0 })
  expect(await templates.get('zoe', 'a')).toEqual({ ...own, 3200: undefined })
  expect(await templates.get('eve', 'a')).toEqual(own)
})

it('counts finished jobs against the quota until they are deleted', () => {
  const jobs = new JobList({
    get: () => undefined,
    has: () => true,
    record: () => undefined,
    entered: () => undefined
  } as unknown as JobAccess)
  const order = (i: number, user: string) => ({ id: `j${i}`, user, isStarted: true }) as unknown as Order
  for (let i = 0; i < 10_000; i++) jobs.put(order(i, 'zoe'))
  expect(() => {
    jobs.checkQuota(order(10_000, 'zoe'))
  }).toThrow('10000 jobs')
  jobs.checkQuota(order(7, 'zoe'))
  jobs.checkQuota(order(10_000, 'eve'))
  jobs.remove('j7')
  jobs.checkQuota(order(10_000, 'zoe'))
})

it('caps the job memory of all members, with a reserve for new ones', () => {
  const jobs = new JobList({ has: () => false } as unknown as JobAccess)
  const order = (id: string, user: string, jobBytes = 0) => ({ id, user, jobBytes }) as unknown as Order
  jobs.put(order('a', 'local', 900e6))
  jobs.put(order('b', 'eve', 400e6))
  jobs.put(order('c', 'ida', 250e6))
  jobs.put(order('d', 'zoe', 200e6))
  expect(() => jobs.checkQuota(order('e', 'zoe'), 1e9)).toThrow('no memory left')
  jobs.checkQuota(order('e', 'ana'), 850e6)
  jobs.remove('b')
  jobs.checkQuota(order('e', 'zoe'), 1e9)
})

it('charges a job for its heap size rather than its JSON length', () => {
  const jobs = new JobList({ get: () => undefined, has: () => false, record: () => undefined } as unknown as JobAccess)
  const order = (i: number) => {
    const params = { app: { all: Array.from({ length: 500_000 }, () => ({})) } }
    return { id: `j${i}`, user: 'eve', params } as unknown as Order
  }
  const before = process.memoryUsage().heapUsed
  expect(() => {
    for (let i = 0; i < 90; i++) {
      jobs.checkQuota(order(i), Infinity)
      jobs.put(order(i))
    }
  }).toThrow('128 MiB')
  expect(process.memoryUsage().heapUsed - before).toBeLessThan(512 * 1024 ** 2)
})
