import { createHash } from 'node:crypto'
import { chmod, chown, cp, mkdir, readdir, readFile, realpath, rename, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { Nightshift } from '../../src/sdk/client/nightshift.ts'
import { readBlock } from '../../src/data/blocks/block-folder.ts'
import { readTemplate } from '../../src/data/blocks/template.ts'
import { saveReceipt } from '../../src/cli/job/job-get.ts'
import { saveFiles } from '../../src/cli/job/result-folder.ts'
import { givenLines } from '../../src/fs/read-text.ts'
import { folder } from '../support/folder.ts'
import { hear } from '../support/heard.ts'

// A command is called in the folder of another user, who moves it meanwhile: ".." leads to another of theirs then.

const TEXT = 'theirs'
const FILE = { path: 'job', size: TEXT.length, sha256: createHash('sha256').update(TEXT).digest('hex') }
const content = async (): Promise<Readable> => Readable.from([Buffer.from(TEXT)])
const client = { download: content, stream: content } as unknown as Nightshift

const before = process.cwd()
let dir: string

function filesOf(below: string, name: string): Record<string, string | object> {
  return {
    [`${below}app/manifest.json`]: { name, version: '1.0', platform: 'python-wasm' },
    [`${below}app/app/main.py`]: '',
    [`${below}template.json`]: { id: name, app: 'hello' },
    [`${below}receipt.json`]: name
  }
}

beforeEach(async () => {
  dir = await realpath(await folder({ ...filesOf('', 'mine'), ...filesOf('moved/', 'theirs'), 'out/job': 'mine' }))
  for (const name of ['theirs', 'system']) await mkdir(join(dir, name))
  await symlink('../system', join(dir, 'moved/out'))
  process.chdir(join(dir, 'theirs'))
  // Node remembers it
  process.cwd()
  await rename(join(dir, 'theirs'), join(dir, 'moved/theirs'))
  await cp(join(dir, 'moved/theirs'), join(dir, 'theirs'), { recursive: true })
  hear('stderr', () => undefined)
})
afterEach(() => {
  process.chdir(before)
  vi.restoreAllMocks()
})

it('a result goes to the folder that was checked', async () => {
  await saveFiles(client, 'j', [FILE], '../out')
  await saveReceipt(client, 'j', '../out/receipt.json')
  expect(await readdir(join(dir, 'system'))).toEqual([])
  expect(await readFile(join(dir, 'out/job'), 'utf8')).toBe(TEXT)
  expect(await readFile(join(dir, 'out/job.old'), 'utf8')).toBe('mine')
})

it('an app, a template and a receipt are read at the place whose trust counts', async () => {
  expect((await readBlock('../app')).block.manifest.name).toBe('mine')
  expect((await readTemplate('../template.json')).id).toBe('mine')
  expect((await givenLines('../receipt.json', 100, 'NS_E_RECEIPT').next()).value).toBe('mine')
})

it.runIf(process.getuid?.() === 0).each([
  ['has the current folder now', 'moved'],
  ['has its former name', 'theirs']
])('their folder in a shared one gets no result where it only %s', async (_, name) => {
  await chmod(dir, 0o1777)
  await chown(join(dir, name), 65534, 65534)
  await expect(saveFiles(client, 'j', [FILE], join(dir, name))).rejects.toThrow('belongs to another user')
})
