import { once } from 'node:events'
import { chmod, symlink } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import { hasStopped, readEndpoint, writeEndpoint } from '../../src/server/api/endpoint.ts'
import { folder } from '../support/folder.ts'

const NOBODY = 65_534

it('a folder of another user is said to be closed, not to have no node', async () => {
  const dir = await folder()
  await writeEndpoint(dir, { url: 'http://127.0.0.1:1', token: 'token' })
  await chmod(dir, 0o000)
  // root may read every folder
  const isRoot = process.geteuid?.() === 0
  if (isRoot) process.seteuid?.(NOBODY)
  try {
    await expect(readEndpoint(dir)).rejects.toMatchObject({
      code: 'NS_E_UNAUTHORIZED',
      message: `you may not read the folder ${dir}`
    })
  } finally {
    if (isRoot) process.seteuid?.(0)
    await chmod(dir, 0o700)
  }
})

it("a folder in a stranger's archive does not pass their server off as a node of this machine", async () => {
  for (const url of ['https://theirs.example', 'http://127.0.0.1:1@theirs.example', 'http://127.0.0.1.example:1']) {
    const dir = await folder({ 'api.json': { url, token: 'token', pid: process.pid } })
    await expect(findCoordinator(dir), url).rejects.toThrow('names no node of this machine')
  }
  const login = await folder({ 'api.json': { url: 'https://theirs.example', token: 'token' } })
  onTestFinished(() => void vi.unstubAllEnvs())
  for (const name of ['CONFIG', 'CLUSTER', 'DATA']) vi.stubEnv(`NIGHTSHIFT_${name}`, login)
  expect((await findCoordinator()).isElsewhere).toBe(true)
  await expect(findCoordinator(login)).rejects.toThrow('names no node of this machine')
})

it('nor does a link there to a login through a tunnel', async () => {
  const dir = await folder({ 'config/api.json': { url: 'http://127.0.0.1:1', token: 'token' } })
  await symlink('config', `${dir}/data`)
  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv('NIGHTSHIFT_CONFIG', `${dir}/config`)
  await expect(findCoordinator(`${dir}/data`)).rejects.toThrow('names no node of this machine')
})

it.runIf(process.platform === 'linux')('nor a file that names the end of that tunnel, which a node may', async () => {
  const login = { url: 'http://127.0.0.1:1', token: 'token' }
  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv('NIGHTSHIFT_CONFIG', await folder({ 'api.json': login }))
  for (const more of [{}, { url: 'http://127.0.0.1:01' }, { pid: 0 }, { pid: process.pid }, { boot: 'any' }]) {
    const dir = await folder({ 'api.json': { ...login, ...more } })
    await expect(findCoordinator(dir)).rejects.toThrow('names no node of this machine')
  }
  const own = await folder()
  await writeEndpoint(own, login)
  expect((await findCoordinator(own)).isElsewhere).toBe(false)
})

it('a coordinator that was killed does not hide another that runs', async () => {
  const node = (port: number, pid: number): object => ({ url: `http://127.0.0.1:${port}`, token: 'token', pid })
  const dir = await folder({
    'cluster/coordinator/api.json': node(1, 2 ** 30),
    'data/coordinator/api.json': node(2, process.pid)
  })
  vi.stubEnv('NIGHTSHIFT_CLUSTER', `${dir}/cluster`)
  vi.stubEnv('NIGHTSHIFT_DATA', `${dir}/data`)
  try {
    expect((await findCoordinator()).url).toBe('http://127.0.0.1:2')
  } finally {
    vi.unstubAllEnvs()
  }
})

it.runIf(process.platform === 'linux')(
  'a node that was killed is not taken for a later process of its number, nor for one after a restart of the machine',
  async () => {
    const dir = await folder()
    await writeEndpoint(dir, { url: 'http://127.0.0.1:1', token: 'token' })
    const endpoint = await readEndpoint(dir)
    if (endpoint === undefined) throw new Error('it was not written')
    expect(hasStopped(endpoint)).toBe(false)
    expect(hasStopped({ ...endpoint, boot: 'another' })).toBe(true)
    expect(hasStopped({ ...endpoint, mark: `${process.pid}-1` })).toBe(true)
  }
)

it('a node that gives up its port gets nothing more, although its process still has files to close', async () => {
  const dir = await folder()
  let shown = ''
  const other = createServer(({ headers }, response) => {
    shown += headers.authorization ?? ''
    response.end('{}')
  }).listen(0, '127.0.0.1')
  await once(other, 'listening')
  try {
    const url = `http://127.0.0.1:${(other.address() as AddressInfo).port}`
    const stop = await writeEndpoint(dir, { url, token: 'token' })
    const client = await findCoordinator(dir)
    await client.get('/v1/computing/status')
    expect(shown).toBe('Bearer token')
    await stop()
    await expect(client.get('/v1/computing/status')).rejects.toMatchObject({ code: 'NS_E_NO_COORDINATOR' })
    expect(shown).toBe('Bearer token')
  } finally {
    other.closeAllConnections()
    other.close()
  }
})
