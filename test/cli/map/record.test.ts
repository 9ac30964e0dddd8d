import { appendFileSync, readdirSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { CommandRecord, PlacedFiles } from '../../../src/cli/map/record.ts'
import { folder } from '../../support/folder.ts'

it('a later call knows what ended, also when a crash cut off the last note', async () => {
  const data = await folder()
  vi.stubEnv('NIGHTSHIFT_DATA', data)
  const record = await CommandRecord.open('/here', 'command')
  record.jobStarted({ job: 'j-1', token: 'token', chunks: [['a', 'b']] })
  record.commandEnded('a', 3)
  const [notes = ''] = readdirSync(data, { recursive: true, encoding: 'utf8' }).filter(name => name.endsWith('.jsonl'))
  appendFileSync(join(data, notes), '{"command": "b", "exit')
  const again = await CommandRecord.open('/here', 'command')
  expect([again.exitCodeOf('a'), again.exitCodeOf('b')]).toEqual([3, undefined])
  expect(again.openJobs.map(({ job }) => job)).toEqual(['j-1'])
  vi.unstubAllEnvs()
})

it('the name of a file is never read as a note of its own', async () => {
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  const file = '/here/a\u2028null\u2028b'
  ;(await PlacedFiles.open('/here')).add({ file, modifiedMs: 5 })
  expect((await PlacedFiles.open('/here')).has(file, 5)).toBe(true)
  vi.unstubAllEnvs()
})

it('old notes go, but no files of the user in a data folder that had one named map before', async () => {
  const names = ['town.png', `${'a'.repeat(24)}.jsonl`]
  const data = await folder(Object.fromEntries(names.map(name => [`map/${name}`, ''])))
  for (const name of names) utimesSync(join(data, 'map', name), 0, 0)
  vi.stubEnv('NIGHTSHIFT_DATA', data)
  await PlacedFiles.open('/here')
  vi.unstubAllEnvs()
  expect(readdirSync(join(data, 'map'))).toEqual(['town.png'])
})
