import { join } from 'node:path'
import { expect, it } from 'vitest'
import { prepareMap } from '../../../src/cli/map/prepare.ts'
import { folder } from '../../support/folder.ts'

/** Where a command of the user finds an input. */
async function pathOf(file: string, input: string): Promise<string | undefined> {
  const dir = await folder({ 'work/count': '', 'work/rules.txt': '', [file]: '' })
  const words = { all: [], inputs: [input], command: ['./count', '{}'] }
  const { commands } = await prepareMap(
    words,
    { basefile: ['rules.txt'], output: 'table', retries: 1 },
    join(dir, 'work')
  )
  const command = commands[0]?.command
  expect(command?.files[0]).toMatchObject({ path: command?.words[1], hostPath: join(dir, file) })
  return command?.words[1]
}

it.each([
  ...['count', 'Rules.txt', 'json.py', 'json.py.gz', 'json/__init__.pyc', 'zlib.abi3.so'],
  ...['node_modules/a', 'package.json', 'Makefile', 'bin/ls', '@a.jpg', 'msl:a.jpg']
])('the input %s of another folder does not come where a command would load or obey it', async name => {
  expect(await pathOf(`data/${name}`, '../data/**')).toBe(`from-others/${name}`)
})

it('other inputs keep their names, and so do all of the current folder', async () => {
  for (const name of ['a.jpg', 'ä 1.mp3', 'logs/12:00.json.gz', 'README'])
    expect(await pathOf(`data/${name}`, '../data/**')).toBe(name)
  expect(await pathOf('work/json.py', '*.py')).toBe('json.py')
})
