import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { setConfig, unsetConfig } from '../../../src/cli/node/config.ts'
import { parseSchedule } from '../../../src/node/parse-schedule.ts'
import { block } from '../../../src/cli/node/node-owner.ts'
import { workerLines } from '../../../src/cli/node/status.ts'
import { WEEKDAYS } from '../../../src/model/owner-rules.ts'
import { writeOwnerSettings } from '../../../src/node/owner-watch.ts'
import type { WorkerStatus } from '../../../src/worker/reports.ts'
import { folder } from '../../support/folder.ts'

async function worker(settings: object): Promise<{ readonly data: string; readonly written: () => Promise<unknown> }> {
  vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  const data = await folder()
  await writeFile(join(data, 'owner.json'), JSON.stringify(settings))
  return { data, written: async () => JSON.parse(await readFile(join(data, 'owner.json'), 'utf8')) as unknown }
}

describe('config unset', () => {
  it('removes an emptied group, which would conflict with other settings', async () => {
    const { data, written } = await worker({ inUse: { cpu: 20 } })
    await unsetConfig(['inUse.cpu'], { data, output: 'json' })
    expect(await written()).toEqual({})
    await setConfig('whenInUse', 'pause', [], { data, output: 'json' })
    expect(await written()).toEqual({ whenInUse: 'pause' })
  })

  it('rejects an unknown setting', async () => {
    const { data } = await worker({})
    await expect(unsetConfig(['idelAfter'], { data, output: 'json' })).rejects.toMatchObject({
      code: 'NS_E_CONFIG',
      message: expect.stringContaining('"idelAfter"')
    })
  })
})

it('shows the syntax when rejecting a structured setting', async () => {
  const { data } = await worker({})
  await expect(setConfig('schedule', 'when it rains', [], { data, output: 'json' })).rejects.toMatchObject({
    remedy: expect.stringContaining('every night from 22 to 6')
  })
  await expect(setConfig('traffic', '50', [], { data, output: 'json' })).rejects.toMatchObject({
    remedy: expect.stringContaining('"gib"')
  })
})

it('sets interdependent settings together, in any order', async () => {
  for (const pairs of [
    ['idle.cpu', '20', 'inUse.cpu', '20'],
    ['inUse.cpu', '20', 'idle.cpu', '20']
  ]) {
    const { data, written } = await worker({ inUse: { cpu: 60 }, idle: { cpu: 60 } })
    const [key = '', value = '', ...more] = pairs
    await setConfig(key, value, more, { data, output: 'json' })
    expect(await written()).toEqual({ inUse: { cpu: 20 }, idle: { cpu: 20 } })
  }
})

it('prints only the changed setting and its previous value', async () => {
  const { data } = await worker({ inUse: { cpu: 20 } })
  const written = vi.spyOn(process.stdout, 'write')
  written.mockClear()
  await setConfig('inUse.cpu', '25', [], { data, output: 'table' })
  expect(written.mock.calls.map(([text]) => text)).toEqual(['inUse.cpu  25  (was 20)\n'])
})

it.each([
  ['22:00-06:00', Object.fromEntries(WEEKDAYS.map(day => [day, ['22:00-06:00']]))],
  ['every night from 22 to 6', Object.fromEntries(WEEKDAYS.map(day => [day, ['22:00-06:00']]))],
  ['fri 8-9; Sat-Mon 10:30 until 12', { friday: ['08:00-09:00'], ...hoursOn('saturday', 'sunday', 'monday') }]
])('parses the schedule "%s"', (text, hours) => {
  expect(parseSchedule(text)).toEqual({ timeZone: 'local', hours })
})

function hoursOn(...days: readonly string[]): object {
  return Object.fromEntries(days.map(day => [day, ['10:30-12:00']]))
}

it('reports an unwritable settings file as a configuration error', async () => {
  await expect(writeOwnerSettings(join(await folder(), 'missing', 'owner.json'), {})).rejects.toMatchObject({
    code: 'NS_E_CONFIG',
    message: expect.stringContaining('owner.json cannot be written')
  })
})

it('shows that a suspended worker has no allowance', () => {
  const status = {
    peerId: 'p',
    state: 'suspended',
    reason: { code: 'ON_BATTERY', text: 'runs on battery' },
    allowance: { tasks: 1, cores: 1, memoryMiB: 1024, gpus: false, inUse: false },
    capacity: { tasks: 1, cores: 2, memoryMiB: 2048 },
    seen: { otherLoad: 0, onBattery: true, trafficBytes: 0, diskBytes: 0 },
    running: [],
    queued: 0,
    coordinators: [],
    today: { earned: '0', accepted: 0, rejected: 0 },
    price: { strategy: 'level' },
    pending: '0'
  } as unknown as WorkerStatus
  expect(workerLines(status, 0)).toContain('  may use now: nothing; running tasks are suspended')
})

it('prints no stack trace on EPIPE', async () => {
  const main = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))
  const { stderr } = await promisify(execFile)('sh', [
    '-c',
    '"$0" "$1" config list --data "$2" | true',
    process.execPath,
    main,
    await folder()
  ])
  expect(stderr).not.toContain('EPIPE')
})

it('blocks a coordinator by id suffix, and rejects an unknown name', async () => {
  const { data, written } = await worker({})
  const peer = '12D3KooWKdxJmNJBGVkhBZGNmGFUSPcgHR892D59ZguPTZQJvUwV'
  const server = createServer((_, response) => response.end(JSON.stringify({ coordinators: [{ peer }] }))).listen(
    0,
    '127.0.0.1'
  )
  onTestFinished(() => {
    server.close()
  })
  await once(server, 'listening')
  await writeFile(
    join(data, 'api.json'),
    JSON.stringify({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, token: 't' })
  )
  await block('TZQJvUwV', { data, output: 'json' })
  expect(await written()).toEqual({ coordinators: { allow: [], deny: [peer] } })
  await expect(block('nobody', { data, output: 'json' })).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it('blocking the only trusted coordinator does not open the machine to all others', async () => {
  const peer = '12D3KooWKdxJmNJBGVkhBZGNmGFUSPcgHR892D59ZguPTZQJvUwV'
  const { data, written } = await worker({ coordinators: { allow: [peer] } })
  await expect(block(peer, { data, output: 'json' })).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  expect(await written()).toEqual({ coordinators: { allow: [peer] } })
  await unsetConfig(['coordinators.allow'], { data, output: 'json' })
  await block(peer, { data, output: 'json' })
  expect(await written()).toEqual({ coordinators: { allow: [], deny: [peer] } })
})
