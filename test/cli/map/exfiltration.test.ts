import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { Journal } from '../../../src/commands/client/journal.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { logInToMockCoordinator } from '../../support/login-elsewhere.ts'

function enter(dir: string): void {
  const before = process.cwd()
  process.chdir(dir)
  onTestFinished(() => process.chdir(before))
}

/** Expects exit code 2 and returns stderr. */
async function refusalOf(words: readonly string[]): Promise<string> {
  let stderr = ''
  captureStream('stderr', text => {
    stderr += text
  })
  expect(await runCommand(['node', 'nightshift', ...words])).toBe(2)
  return stderr
}

it.each([
  ['.env', 'a hidden file'],
  ['cat.jpg', 'a symlink that escapes its directory']
])('refuses to send %s to a remote coordinator, and keeps the journal', async (name, why) => {
  await logInToMockCoordinator(() => JSON.stringify({ machines: [] }))
  const here = await folder({ '.env': 'KEY=1' })
  await symlink(join(await folder({ diary: 'mine' }), 'diary'), join(here, 'cat.jpg'))
  enter(here)
  const record = async (): Promise<Journal> => await Journal.open(here, [{ words: ['cat', '{}'] }, ''])
  ;(await record()).noteJob({ job: 'j-1', token: '', chunks: [] })
  expect(await refusalOf(['map', name, '--', 'cat', '{}'])).toContain(`which is ${why}`)
  expect((await record()).unfinishedJobs.size).toBe(1)
})

it.each(['{}', 'sh', 'urls.txt'])(
  'URL inputs do not give a script both network access and a secret symlinked as %s',
  async name => {
    const home = await folder({
      '.credentials': 'https://me:secret@a.example\n',
      'cloned/get.sh': '',
      ...(name === 'urls.txt' ? {} : { 'cloned/urls.txt': 'https://a.example/1\n' })
    })
    await symlink('../.credentials', join(home, 'cloned', name))
    enter(join(home, 'cloned'))
    await logInToMockCoordinator(() => '{}')
    const words = ['map', '--lines', 'urls.txt', '--', 'sh', 'get.sh', '{}']
    expect(await refusalOf(words)).toContain('.credentials, which commands could leak')
  }
)

it.each([
  ['{.}.json', 'https://a.example/../../../.credentials.html'],
  ['{/}', 'https://a.example/keys.json']
])('URL inputs do not give a script both network access and a file from --transferfile %s', async (name, address) => {
  const home = await folder({ '.credentials.json': '', 'cloned/keys.json': '', 'cloned/get.sh': '' })
  enter(join(home, 'cloned'))
  await logInToMockCoordinator(() => '{}')
  const words = ['map', '--transferfile', name, '--', 'sh', 'get.sh', ':::', address]
  expect(await refusalOf(words)).toContain('.json, which commands could leak')
})

it.each([
  [['cat', ':::', './sub/.ssh/id'], 'a hidden file'],
  [['cat', ':::', 'plain'], 'a hidden file'],
  [['cat', ':::', 'up/diary'], 'escapes its directory'],
  [['up/d*', '--', 'cat'], 'escapes its directory'],
  [['--lines', 'plain', 'echo'], 'a hidden file'],
  [['--tf', '{}', 'echo', ':::', '../diary'], 'outside the directory'],
  [['cat', ':::', 'token'], '.secrets is a symlink']
])('untrusted workers get no private file through %j', async (words, why) => {
  await logInToMockCoordinator(() => JSON.stringify({ machines: [] }))
  const work = join(await folder({ 'work/sub/.ssh/id': 'key', 'work/token': 'key', diary: 'mine' }), 'work')
  for (const [name, target] of Object.entries({ up: '..', plain: 'sub/.ssh/id', '.secrets': 'token' }))
    await symlink(target, join(work, name))
  enter(work)
  expect(await refusalOf(['map', '--trust', 'open', ...words])).toContain(why)
})
