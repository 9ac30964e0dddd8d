import { once } from 'node:events'
import { symlink } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { CommandRecord } from '../../../src/cli/map/record.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { hear } from '../../support/heard.ts'

it.each([
  ['.env', 'a hidden file'],
  ['cat.jpg', 'a link that leaves its folder']
])('a coordinator elsewhere does not get %s, and what an earlier call noted stays', async (name, why) => {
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
  await symlink(join(await folder({ diary: 'mine' }), 'diary'), join(here, 'cat.jpg'))
  const before = process.cwd()
  process.chdir(here)
  onTestFinished(() => process.chdir(before))
  const record = async (): Promise<CommandRecord> => await CommandRecord.open(here, [{ words: ['cat', '{}'] }, ''])
  ;(await record()).commandEnded('a', 3)
  let told = ''
  hear('stderr', text => {
    told += text
  })
  expect(await runCommand(['node', 'nightshift', 'map', name, '--', 'cat', '{}'])).toBe(2)
  expect(told).toContain(`which is ${why}`)
  expect((await record()).exitCodeOf('a')).toBe(3)
})
