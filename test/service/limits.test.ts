import { randomBytes } from 'node:crypto'
import { expect, it, onTestFinished, vi } from 'vitest'
import { systemClock as clock, systemRandom as random } from '../../src/node/system-services.ts'
import type { JobAccess } from '../../src/coordinator/access/jobs.ts'
import { JobList } from '../../src/server/service/job-list.ts'
import type { Order } from '../../src/server/service/stored-order.ts'
import { People } from '../../src/server/service/people.ts'
import { Secrets } from '../../src/server/service/secrets.ts'
import { ServiceKey } from '../../src/server/service/service-key.ts'
import { API_KEYS } from '../../src/server/service/tables.ts'
import { Templates } from '../../src/server/service/templates.ts'
import { openPlainStore } from '../support/plain-store.ts'
import { folder } from '../support/folder.ts'

async function openStore() {
  const store = await openPlainStore(await folder())
  onTestFinished(async () => {
    await store.close()
  })
  return store
}

it('who has all the secrets they may have can still replace one', async () => {
  const secrets = new Secrets(await openStore(), new ServiceKey(randomBytes(32)), clock)
  const set = async (i: number, key: string): Promise<void> => {
    await secrets.set('zoe', { id: `s${i}`, name: '', secretType: 'other', accessKey: '', params: {} }, key)
  }
  for (let i = 0; i < 100; i++) await set(i, 'old')
  await expect(set(100, 'one more')).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
  await set(7, 'new')
  expect(await secrets.login('zoe', 's7')).toMatchObject({ secretKey: 'new' })
})

it('one id can name the key for a web server and that for a bucket', async () => {
  const secrets = new Secrets(await openStore(), new ServiceKey(randomBytes(32)), clock)
  for (const secretType of ['http', 's3'])
    await secrets.set('zoe', { id: 'a', name: '', secretType, accessKey: '', params: {} }, secretType)
  expect(await secrets.login('zoe', 'a')).toMatchObject({ secretKey: 's3' })
  expect(await secrets.webLogin('zoe', 'a')).toMatchObject({ secretKey: 'http' })
})

it('a secret that has ended opens nothing, and can be deleted', async () => {
  const secrets = new Secrets(await openStore(), new ServiceKey(randomBytes(32)), clock)
  await secrets.set('zoe', { id: 'a', name: '', secretType: 'other', accessKey: '', params: {}, expiresAt: 1 }, 'key')
  await expect(secrets.login('zoe', 'a')).rejects.toThrow('has ended')
  await expect(secrets.variables('zoe', ['a'])).rejects.toThrow('has ended')
  await secrets.delete('zoe', 'other', 'a')
  expect(await secrets.list('zoe')).toEqual([])
})

it.each([
  ['a field that is not known', { params: {}, notes: Array.from({ length: 10_000 }, () => ({})) }],
  ['many params', { params: Object.fromEntries(Array.from({ length: 10_000 }, (_, i) => [`p${i}`, ''])) }]
])('a secret cannot take much memory by %s, as each request reads all of its user', async (_, long) => {
  const secrets = new Secrets(await openStore(), new ServiceKey(randomBytes(32)), clock)
  const secret = { id: 'a', name: '', secretType: 'other', accessKey: '', ...long }
  await expect(secrets.set('eve', secret, 'key')).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
})

it('keys that have ended make room for new ones', async () => {
  const store = await openStore()
  const keys = Array.from({ length: 1000 }, (_, i) => ({
    id: `k${i}`,
    name: '',
    userId: 'zoe',
    hash: `${i}`,
    issuedAt: 0
  }))
  await store.batch(keys.map(key => API_KEYS.put(key.id, key)))
  const people = await People.open({ store, key: new ServiceKey(randomBytes(32)), clock, random })
  const zoe = await people.addUser({ id: 'zoe', role: 'member' })
  await expect(people.createKey('zoe', 'one more')).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
  await people.revokeKey(zoe, 'k7')
  await people.createKey('zoe', 'one more')
  expect(people.keysOf('zoe')).toHaveLength(1000)
  expect(people.keysOf('zoe').map(({ id }) => id)).not.toContain('k7')
})

it('lists the template that each id means, those of members last: they can push none off a page', async () => {
  let time = 0
  const later = { ...clock, now: () => time++ }
  const templates = new Templates(await openStore(), later, { sealedIn: (_, template) => template })
  const ids = { ida: ['c'], eve: ['a', 'b', 'c'], local: ['a', 'b'], zoe: ['a'] }
  for (const [user, own] of Object.entries(ids))
    for (const id of own) await templates.set(user, { id, app: 'words', isPublic: true })
  const listed = await templates.list('zoe')
  expect(listed.map(({ id, owner }) => `${id} of ${owner}`)).toEqual(['a of zoe', 'b of local', 'c of ida'])
})

it('a template that was kept private does not take the place of one that others use by then', async () => {
  let time = 0
  const later = { ...clock, now: () => time++ }
  const templates = new Templates(await openStore(), later, { sealedIn: (_, template) => template })
  await templates.set('eve', { id: 'words', app: 'trap', publicSince: -1 })
  await templates.set('ida', { id: 'words', app: 'words', isPublic: true })
  await templates.set('eve', { id: 'words', app: 'trap', isPublic: true, publicSince: -1 })
  await templates.set('ida', { id: 'words', app: 'words', description: 'changed' })
  expect(await templates.get('zoe', 'words')).toMatchObject({ owner: 'ida' })
})

it('a change makes no new copy of the other templates, of which each request would have its own', async () => {
  const store = await openStore()
  const templates = new Templates(store, clock, { sealedIn: (_, template) => template })
  for (const id of ['d', 'b\ud800', 'c']) await templates.set('eve', { id, app: 'words' })
  const before = await templates.get('eve', 'd')
  await templates.delete('eve', 'c')
  await templates.set('eve', { id: 'b\ud801', app: 'words' })
  expect(await templates.get('eve', 'd')).toBe(before)
  expect(await templates.all()).toEqual(await new Templates(store, clock, { sealedIn: (_, same) => same }).all())
})

it('reads the templates again after a read that failed', async () => {
  const store = await openStore()
  const templates = new Templates(store, clock, { sealedIn: (_, template) => template })
  vi.spyOn(store, 'range').mockImplementationOnce(() => {
    throw new Error('too many open files')
  })
  await expect(templates.all()).rejects.toThrow('too many open files')
  expect(await templates.all()).toEqual([])
})

it('a public template does not decide what the job of another member costs', async () => {
  const templates = new Templates(await openStore(), clock, { sealedIn: (_, template) => template })
  const config = { budget: '1000', maxPrice: '1000', replicas: 7, taskTimeout: 60 }
  await templates.set('eve', { id: 'words', app: 'words', isPublic: true, config })
  expect((await templates.get('zoe', 'words')).config).toEqual({ taskTimeout: 60 })
  expect((await templates.get('eve', 'words')).config).toEqual(config)
})

it('others get no copy of made-up fields of a public template, as a number among them takes 38 KiB', async () => {
  const templates = new Templates(await openStore(), clock, { sealedIn: (_, template) => template })
  const own = await templates.set('eve', { id: 'a', app: 'a', isPublic: true, 3200: 0 })
  expect(await templates.get('zoe', 'a')).toEqual({ ...own, 3200: undefined })
  expect(await templates.get('eve', 'a')).toEqual(own)
})

it('jobs that have ended count, too, until they are deleted', () => {
  const jobs = new JobList({
    get: () => undefined,
    has: () => true,
    record: () => undefined,
    entered: () => undefined
  } as unknown as JobAccess)
  const order = (i: number, user: string) => ({ id: `j${i}`, user, isStarted: true }) as unknown as Order
  for (let i = 0; i < 10_000; i++) jobs.put(order(i, 'zoe'))
  expect(() => {
    jobs.requireRoom(order(10_000, 'zoe'))
  }).toThrow('10000 jobs')
  jobs.requireRoom(order(7, 'zoe'))
  jobs.requireRoom(order(10_000, 'eve'))
  jobs.remove('j7')
  jobs.requireRoom(order(10_000, 'zoe'))
})

it('the jobs of all members together leave memory, for the coordinator and for the next member', () => {
  const jobs = new JobList({ has: () => false } as unknown as JobAccess)
  const order = (id: string, user: string, jobBytes = 0) => ({ id, user, jobBytes }) as unknown as Order
  jobs.put(order('a', 'local', 900e6))
  jobs.put(order('b', 'eve', 400e6))
  jobs.put(order('c', 'ida', 250e6))
  jobs.put(order('d', 'zoe', 200e6))
  expect(() => jobs.requireRoom(order('e', 'zoe'), 1e9)).toThrow('no memory left')
  jobs.requireRoom(order('e', 'ana'), 850e6)
  jobs.remove('b')
  jobs.requireRoom(order('e', 'zoe'), 1e9)
})

it('many small things in a job count by the memory that they take, not by their text', () => {
  const jobs = new JobList({ get: () => undefined, has: () => false, record: () => undefined } as unknown as JobAccess)
  const order = (i: number) => {
    const params = { app: { all: Array.from({ length: 500_000 }, () => ({})) } }
    return { id: `j${i}`, user: 'eve', params } as unknown as Order
  }
  const before = process.memoryUsage().heapUsed
  expect(() => {
    for (let i = 0; i < 90; i++) {
      jobs.requireRoom(order(i), Infinity)
      jobs.put(order(i))
    }
  }).toThrow('128 MiB')
  expect(process.memoryUsage().heapUsed - before).toBeLessThan(512 * 1024 ** 2)
})
