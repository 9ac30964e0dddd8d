import { createHmac } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { readEndpoint } from '../../../src/api/endpoint.ts'
import { PageTickets } from '../../../src/api/page-tickets.ts'
import { systemClock, systemRandom } from '../../../src/node/system-services.ts'
import { Sessions } from '../../../src/service/sessions.ts'
import { openPlainStore } from '../../support/plain-store.ts'
import { folder } from '../../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'

describe('dashboard sessions', () => {
  let network: LocalNetwork
  let url = ''
  let token = ''
  beforeAll(async () => {
    network = await localNetwork(0)
    url = network.coordinator.apiUrl
    token = (await readEndpoint(`${network.dir}/coordinator`))?.token ?? ''
  })
  afterAll(async () => {
    await network.close()
  })

  const ask = async (method: string, path: string, headers: Record<string, string> = {}, body?: object) =>
    await fetch(url + path, {
      method,
      headers: { ...headers, ...(body === undefined ? {} : { 'content-type': 'application/json' }) },
      ...(body === undefined ? {} : { body: JSON.stringify(body) })
    })

  const newLink = async (of = token): Promise<string> => {
    const answer = await ask('POST', '/v1/auth/page_link', { authorization: of })
    return new URL(((await answer.json()) as { url: string }).url).hash.replace('#link=', '')
  }

  const signIn = async () => {
    const answer = await ask('POST', '/v1/auth/session', {}, { link: await newLink() })
    const [cookie = ''] = answer.headers.getSetCookie()
    return { cookie, pair: cookie.split(';', 1)[0] ?? '', proof: ((await answer.json()) as { proof: string }).proof }
  }

  it('exchanges a single-use link for an HttpOnly, SameSite cookie', async () => {
    const link = await newLink()
    const answer = await ask('POST', '/v1/auth/session', {}, { link })
    expect(answer.headers.getSetCookie()[0]).toMatch(/HttpOnly.*SameSite=Strict/i)
    expect((await ask('POST', '/v1/auth/session', {}, { link })).status).toBe(401)
  })

  it('rejects a link that is not a string', async () => {
    expect((await ask('POST', '/v1/auth/session', {}, { link: {}, apiKey: 'a' })).status).toBe(401)
  })

  it('requires the proof header too, since cookies go to every port of a host', async () => {
    const { pair, proof } = await signIn()
    const own = { cookie: pair, 'x-nightshift-page': proof }
    expect((await ask('GET', '/v1/auth/user', own)).status).toBe(200)
    expect((await ask('GET', '/v1/auth/user', { cookie: pair })).status).toBe(401)
    expect((await ask('GET', '/v1/auth/user', { 'x-nightshift-page': proof })).status).toBe(401)
    expect((await ask('GET', '/v1/auth/user', { ...own, origin: 'http://127.0.0.1:9' })).status).toBe(403)
    expect((await ask('DELETE', '/v1/auth/session', own)).status).toBe(200)
    expect((await ask('GET', '/v1/auth/user', own)).status).toBe(401)
  })

  it('closes event streams on sign-out', async () => {
    const { pair, proof } = await signIn()
    const own = { cookie: pair, 'x-nightshift-page': proof }
    const news = await ask('GET', '/v1/computing/events', own)
    expect(news.status).toBe(200)
    await ask('DELETE', '/v1/auth/session', own)
    await expect(news.text()).rejects.toThrow(/terminated/)
  })

  it.each(['', 'the link of '])('revocation ends a session created with %san API key', async by => {
    const made = await ask('POST', '/v1/auth/api_key', { authorization: token }, { name: 'page' })
    const { apiKey, id } = (await made.json()) as { apiKey: string; id: string }
    const answer = await ask('POST', '/v1/auth/session', {}, by === '' ? { apiKey } : { link: await newLink(apiKey) })
    const cookie = answer.headers.getSetCookie()[0]?.split(';', 1)[0] ?? ''
    const own = { cookie, 'x-nightshift-page': ((await answer.json()) as { proof: string }).proof }
    expect((await ask('GET', '/v1/auth/user', own)).status).toBe(200)
    await ask('POST', `/v1/auth/api_keys/${id}/revoke`, { authorization: token })
    expect((await ask('GET', '/v1/auth/user', own)).status).toBe(401)
  })

  it('signs a second user in only after the first has signed out', async () => {
    await ask('POST', '/v1/auth/users', { authorization: token }, { id: 'eve' })
    const made = await ask('POST', '/v1/auth/api_key', { authorization: token }, { name: 'hers', userId: 'eve' })
    const link = await newLink(((await made.json()) as { apiKey: string }).apiKey)
    const { pair, proof } = await signIn()
    const own = { cookie: pair, 'x-nightshift-page': proof }
    expect((await ask('POST', '/v1/auth/session', own, { link: await newLink() })).status).toBe(200)
    expect((await ask('POST', '/v1/auth/session', own, { link })).status).toBe(400)
    // Her page on another port has overwritten the cookie.
    expect((await ask('POST', '/v1/auth/session', { ...own, cookie: `${pair}x` }, { link })).status).toBe(400)
    await ask('DELETE', '/v1/auth/session', own)
    expect((await ask('POST', '/v1/auth/session', own, { link })).status).toBe(200)
  })

  it('serves the dashboard with a strict CSP and no external resources', async () => {
    const page = await ask('GET', '/jobs/j-anything')
    expect(page.headers.get('content-security-policy')).toMatch(/default-src 'none'; script-src 'self';/)
    const text = await page.text()
    expect(text).not.toMatch(/https?:\/\/(?!www\.w3\.org)/)
    const script = /src="(\/assets\/[^"]+\.js)"/.exec(text)?.[1] ?? ''
    const loaded = await ask('GET', script, { 'accept-encoding': 'gzip' })
    expect([loaded.status, loaded.headers.get('content-encoding')]).toEqual([200, 'gzip'])
  })

  it('returns 404 as HTML to browsers and as JSON under the API', async () => {
    const page = await ask('GET', '/job', { accept: 'text/html,*/*;q=0.8' })
    expect([page.status, page.headers.get('content-type')]).toEqual([404, 'text/html; charset=utf-8'])
    const refusal = await ask('GET', '/v1/computing/job', { accept: 'text/html,*/*;q=0.8' })
    expect([refusal.status, await refusal.json()]).toMatchObject([404, { error: { code: 'NS_E_USAGE' } }])
  })

  // Must run last: it exhausts the per-minute limit of this address.
  it('rate-limits guessing and sends Retry-After', async () => {
    let answer = await ask('POST', '/v1/auth/session', {}, { link: 'guessed' })
    for (let i = 0; i < 60; i++) answer = await ask('POST', '/v1/auth/session', {}, { link: 'guessed' })
    expect([answer.status, await answer.json()]).toMatchObject([429, { code: 8, error: { code: 'NS_E_TOO_OFTEN' } }])
    expect(Number(answer.headers.get('retry-after'))).toBeGreaterThan(0)
  })
})

it('drops non-TLS sessions on restart, since another user may have held the port', async () => {
  const store = await openPlainStore(await folder())
  const context = { store, clock: systemClock, random: systemRandom }
  const sessions = await Sessions.open(context)
  const secure = await sessions.begin({ userId: 'ann' }, true)
  const open = await sessions.begin({ userId: 'ann' }, false)
  expect(sessions.find(open.cookie, open.proof)).toBeDefined()
  const later = await Sessions.open(context)
  expect(later.find(secure.cookie, secure.proof)).toBeDefined()
  expect(later.find(open.cookie, open.proof)).toBeUndefined()
  await store.close()
})

it('evicts sessions and sign-in links per user', async () => {
  const sessions = new Sessions({ clock: systemClock, random: systemRandom })
  const ann = await sessions.begin({ userId: 'ann' }, false)
  const { code } = sessions.link({ userId: 'ann' })
  for (let i = 0; i < 1100; i++) {
    await sessions.begin({ userId: 'eve' }, false)
    sessions.link({ userId: 'eve' })
  }
  expect(sessions.find(ann.cookie, ann.proof)).toBeDefined()
  await sessions.openLink(code, false)
})

it('resumes only the sessions of earlier runs, on their own port, until they sign out', async () => {
  const dir = await folder()
  const newRun = async () => ({
    sessions: new Sessions({ clock: systemClock, random: systemRandom }),
    tickets: await PageTickets.open(dir)
  })
  const first = await newRun()
  const { cookie, proof } = await first.sessions.begin({ userId: 'ann', keyId: 'k' }, false)
  const ticket = await first.tickets.issue(first.sessions.find(cookie, proof) ?? expect.unreachable(), 40_001)
  const resume = ({ tickets, sessions }: typeof first, port: number, nonce = tickets.resume(port, sessions)) => {
    const secret = createHmac('sha256', ticket).update(nonce).digest('hex')
    return sessions.find(secret, secret)
  }
  expect(resume(first, 40_001)).toBeUndefined()

  const second = await newRun()
  expect(second.tickets.earlierPorts()).toEqual([40_001])
  expect(resume(second, 40_002)).toBeUndefined()
  expect(resume(second, 40_001)).toMatchObject({ userId: 'ann', keyId: 'k' })

  const third = await newRun()
  const session = resume(third, 40_001) ?? expect.unreachable()
  expect(resume(third, 40_001, second.tickets.resume(40_001, second.sessions))).toBeUndefined()
  await third.tickets.revoke(session)
  expect(resume(await newRun(), 40_001)).toBeUndefined()
})
