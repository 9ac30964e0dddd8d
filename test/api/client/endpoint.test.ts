import { once } from 'node:events'
import { chmod, symlink } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import { hasStopped, readEndpoint, writeEndpoint } from '../../../src/api/endpoint.ts'
import { folder } from '../../support/folder.ts'
import { mockCoordinator } from '../../support/mock-coordinator.ts'

const NOBODY = 65_534

it('reports an unreadable data directory as a permission error', async () => {
  const dir = await folder()
  await writeEndpoint(dir, { url: 'http://127.0.0.1:1', token: 'token' })
  await chmod(dir, 0o000)
  // Root bypasses permissions.
  const isRoot = process.geteuid?.() === 0
  if (isRoot) process.seteuid?.(NOBODY)
  try {
    await expect(readEndpoint(dir)).rejects.toMatchObject({
      code: 'NS_E_UNAUTHORIZED',
      message: `no permission to read ${dir}`
    })
  } finally {
    if (isRoot) process.seteuid?.(0)
    await chmod(dir, 0o700)
  }
})

it('rejects a remote URL in an untrusted data directory', async () => {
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

it('rejects a data directory that is a symlink to a tunnelled login', async () => {
  const dir = await folder({ 'config/api.json': { url: 'http://127.0.0.1:1', token: 'token' } })
  await symlink('config', `${dir}/data`)
  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv('NIGHTSHIFT_CONFIG', `${dir}/config`)
  await expect(findCoordinator(`${dir}/data`)).rejects.toThrow('names no node of this machine')
})

it.runIf(process.platform === 'linux')(
  'rejects an endpoint file with the port of a tunnel unless a node wrote it',
  async () => {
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
  }
)

it('skips a dead coordinator and finds a running one', async () => {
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

it.runIf(process.platform === 'linux')('detects a dead node despite PID reuse or a reboot', async () => {
  const dir = await folder()
  await writeEndpoint(dir, { url: 'http://127.0.0.1:1', token: 'token' })
  const endpoint = await readEndpoint(dir)
  if (endpoint === undefined) throw new Error('it was not written')
  expect(hasStopped(endpoint)).toBe(false)
  expect(hasStopped({ ...endpoint, boot: 'another' })).toBe(true)
  expect(hasStopped({ ...endpoint, mark: `${process.pid}-1` })).toBe(true)
})

it('sends nothing to a port that a stopping node has released', async () => {
  const dir = await folder()
  let shown = ''
  const other = mockCoordinator(({ headers }, response) => {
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
