import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { CommandRecord } from '../../../src/cli/map/record.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { hear } from '../../support/heard.ts'
import { logInElsewhere } from '../../support/login-elsewhere.ts'

it.each([
  ['.env', 'a hidden file'],
  ['cat.jpg', 'a link that leaves its folder']
])('a coordinator elsewhere does not get %s, and what an earlier call noted stays', async (name, why) => {
  await logInElsewhere(() => JSON.stringify({ machines: [] }))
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
