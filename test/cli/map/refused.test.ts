import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { CommandRecord } from '../../../src/cli/map/record.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { hear } from '../../support/heard.ts'

it('a call that is refused leaves what an earlier one noted', async () => {
  const server = createServer((_, response) => response.end(JSON.stringify({ machines: [] }))).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => {
    vi.unstubAllEnvs()
    server.closeAllConnections()
    server.close()
  })
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  vi.stubEnv('NIGHTSHIFT_CONFIG', await folder({ 'api.json': { url, token: 'token' } }))
  for (const name of ['NIGHTSHIFT_DATA', 'NIGHTSHIFT_CLUSTER']) vi.stubEnv(name, await folder())
  const here = await folder({ '.env': 'KEY=1' })
  const before = process.cwd()
  process.chdir(here)
  onTestFinished(() => process.chdir(before))
  const record = async (): Promise<CommandRecord> => await CommandRecord.open(here, [{ words: ['cat', '{}'] }, ''])
  ;(await record()).commandEnded('a', 3)
  let told = ''
  hear('stderr', text => {
    told += text
  })
  expect(await runCommand(['node', 'nightshift', 'map', '.env', '--', 'cat', '{}'])).toBe(2)
  expect(told).toContain('which is a hidden file')
  expect((await record()).exitCodeOf('a')).toBe(3)
})
