import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { checkUntrustedExposure } from '../../../../src/commands/client/exposure-checks.ts'
import { expandCommands, type ExpandRequest } from '../../../../src/commands/client/template/expand.ts'
import { folder } from '../../../support/folder.ts'

const globs = (...paths: string[]) => ({ sources: [{ kind: 'files', paths }] }) as const
const values = (...values: string[]) => ({ sources: [{ kind: 'values', values }] }) as const

/** Creates these files, and returns the directory `work` among them. */
async function workBeside(...files: readonly string[]): Promise<string> {
  return join(await folder(Object.fromEntries(['work/count', ...files].map(file => [file, '']))), 'work')
}

async function expand(cwd: string, request: Partial<ExpandRequest>) {
  return await expandCommands({ cwd, command: ['./count', '{}'], sources: [], isIsolated: true, ...request })
}

/** For each command: what `{}` stands for, then where it finds its files. */
async function pathsOf(cwd: string, request: Partial<ExpandRequest>) {
  return (await expand(cwd, request)).commands.flatMap(({ words, files }) => [
    words[1],
    ...files.map(({ path }) => path)
  ])
}

it('keeps outside paths as typed, and follows symlinks as a shell does', async () => {
  const cwd = await workBeside('data/deep/a', 'data/b')
  await symlink('../data/deep', join(cwd, 'link'))
  for (const [glob, path] of Object.entries({ '../data/*': '../data/b', '*/a': 'link/a', 'link/../b': 'link/../b' }))
    expect(await pathsOf(cwd, { ...globs(glob), isIsolated: false })).toEqual([path, path])
})

it('sends a directory given as a base file', async () => {
  const cwd = await workBeside('work/helpers.py', 'work/lib/deep/a.py')
  const { base } = await expand(cwd, { ...values('1'), basefile: ['helpers.py', 'lib'] })
  expect(base.map(({ path }) => path)).toEqual(['helpers.py', 'lib/deep/a.py', 'count'])
})

it('packs many values into shell lines that the kernel accepts', async () => {
  const many = Array.from({ length: 2000 }, (_, i) => `${i} ${'ü'.repeat(50)}`)
  const { commands } = await expand(await workBeside(), { ...values(...many), command: ['echo {} {}'], packFor: 1 })
  expect(commands.flatMap(({ args }) => args.values.map(({ text }) => text))).toEqual(many)
  expect(commands.length).toBeLessThan(10)
})

it.each([
  [['https://a.example/1', '', 'ftp://b.example/2'], true],
  [['https://a.example/1', 'key'], false],
  [['https://a.example/1,key'], false],
  [[''], false]
])('implies the network only for URLs: %j', async (given, isOnline) => {
  expect(await expand(await workBeside(), { ...values(...given), colsep: ',' })).toMatchObject({ isOnline })
})

describe('in isolated mode', () => {
  it.each(['count', 'json.py', 'json/__init__.pyc', '@a.jpg'])(
    'keeps the outside input %s from the script',
    async name => {
      const path = `from-outside/${name}`
      expect(await pathsOf(await workBeside(`data/${name}`), globs('../data/**'))).toEqual([path, path])
    }
  )

  it.each([
    ['../data/{}.py', 'json', 'from-outside/json.py'],
    ['../{}/*', 'data', 'from-outside/json.py'],
    ['{}', '../data/json.py', 'from-outside/json.py'],
    ['../{}/json.py', 'data', 'json.py']
  ])('places --transferfile %s for %s at %s', async (name, value, path) => {
    expect(await pathsOf(await workBeside('data/json.py'), { ...values(value), transferfile: [name] })).toEqual([
      value,
      path
    ])
  })

  it('places companion files beside an outside input', async () => {
    const cwd = await workBeside('data/a.mp4', 'data/a.srt', 'work/from-outside/a.wav')
    expect(await pathsOf(cwd, { ...globs('../data/*.mp4'), transferfile: ['../data/{.}.srt', '{.}.wav'] })).toEqual(
      ['mp4', 'mp4', 'srt', 'wav'].map(extension => `from-outside/a.${extension}`)
    )
  })

  it('refuses an input that would replace a base file', async () => {
    const cwd = await workBeside('helper.py', 'work/helper.py')
    await expect(expand(cwd, { ...globs('*'), basefile: ['../helper.py'] })).rejects.toMatchObject({
      code: 'NS_E_USAGE'
    })
  })

  it('never reads a value as a glob', async () => {
    const film = '[a] (🐀|\\\\) {1}*'
    const cwd = await workBeside('work/a.srt', `work/${film}.srt`)
    const transferfile = ['{.}.s?t']
    for (const value of ['{**,x}|x.mp4', '*.mp4', '?.mp4', '[a].mp4', '"a".mp4'])
      await expect(expand(cwd, { ...values(value), transferfile })).rejects.toMatchObject({
        code: 'NS_E_INPUT_UNREADABLE'
      })
    expect(await pathsOf(cwd, { ...values(`${film}.mp4`), transferfile })).toContain(`${film}.srt`)
  })

  it('lets no value choose a hidden or outside file for untrusted workers', async () => {
    const cwd = await workBeside('films/b.srt', 'films/.key/id', 'diary')
    const check = async (value: string): Promise<void> => {
      const { commands } = await expand(cwd, { ...values(value), transferfile: ['../films/{}'] })
      await checkUntrustedExposure(commands[0]?.files ?? [], cwd)
    }
    await check('b.srt')
    for (const value of ['.key/id', '../diary'])
      await expect(check(value)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  })
})
