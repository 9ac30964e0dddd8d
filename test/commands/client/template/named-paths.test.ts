import { resolve } from 'node:path'
import { expect, it } from 'vitest'
import { FileFinder } from '../../../../src/commands/client/template/file-finder.ts'
import { namedPaths } from '../../../../src/commands/client/template/named-paths.ts'

const CWD = '/project'

/** @param place the input's location, relative to the working directory */
function named(words: readonly string[], path: string, place = path): readonly string[] {
  const file = { path, hostPath: resolve(CWD, place), size: 0, modifiedMs: 0, isExecutable: false }
  return namedPaths({ words }, { seq: 1, values: [new FileFinder(CWD, true).input({ text: path, file })] })
}

const COMMANDS = [['wc', '{}', '{.}'], ['wc {} {.}'], ['sh', '-c', 'wc "{}" {.}']]

it.each(['out/a=json.py', 'out/a json.py b', 'out/a;json.py.txt', 'out/a" json.py "', 'out/a\u00a0json.py'])(
  'does not split the untrusted file name %j into other paths',
  path => {
    for (const words of COMMANDS) {
      expect(named(words, path)).toContain(path)
      expect(named(words, path)).not.toContain('json.py')
    }
  }
)

it('does not confuse an outside input with a local file of the same name', () => {
  for (const words of [...COMMANDS, ['wc', './{}'], ['wc', '--file={}']])
    expect(named(words, 'json.py', '../out/json.py')).not.toContain('json.py')
})

it.each(['', '../elsewhere/'])('includes paths derived from an input in %j', folder => {
  const path = "in/it's 1=ä😀.jpg"
  const outputs = ['{/}', '{.}.webp', 'small/{}', '{//}/list.txt', '--out={/.}.txt']
  const [at, name] = [folder === '' ? 'in' : 'from-outside/in', "it's 1=ä😀"]
  const paths = [`${name}.jpg`, `${at}/${name}.webp`, `small/${at}/${name}.jpg`, `${at}/list.txt`, `${name}.txt`]
  for (const words of [['tool', ...outputs], [`tool ${outputs.join(' ')}`]])
    expect(named(words, path, folder + path)).toEqual(expect.arrayContaining(paths))
})

it('finds paths in values that are options or shell lines', () => {
  const values = [{ text: '--out=a.txt' }, { text: 'date >b.txt' }]
  expect(namedPaths({ words: ['tool', '{}'] }, { seq: 1, values })).toEqual(expect.arrayContaining(['a.txt', 'b.txt']))
})
