import { join } from 'node:path'
import { expect, it } from 'vitest'
import { prepareMap } from '../../../src/cli/map/prepare.ts'
import { folder } from '../../support/folder.ts'

/** What `{}` stands for, and then where the command finds its files. */
async function pathsOf(files: readonly string[], inputs: readonly string[], ...transferfile: readonly string[]) {
  const dir = await folder(Object.fromEntries(['work/count', ...files].map(file => [file, ''])))
  const words = { all: [], inputs, command: ['./count', '{}'] }
  const { commands } = await prepareMap(words, { transferfile, output: 'table', retries: 1 }, join(dir, 'work'))
  return commands.flatMap(({ command }) => [command.words[1], ...command.files.map(({ path }) => path)])
}

it.each(['count', 'json.py', 'json/__init__.pyc', 'helper', 'Rakefile', 'a.dist-info/entry_points.txt', '@a.jpg'])(
  'the input %s of another folder does not come where a command would load or obey it',
  async name => {
    expect(await pathsOf([`data/${name}`], ['../data/**'])).toEqual([`from-outside/${name}`, `from-outside/${name}`])
  }
)

it.each([
  ['../data/{}', 'json.py'],
  ['../data/{/}', 'json.py'],
  ['../data/{}.py', 'json'],
  ['../{}/*', 'data'],
  ['{}', '../data/json.py']
])('nor does the file that %s names for %s', async (name, value) => {
  expect(await pathsOf(['data/json.py'], [':::', value], name)).toEqual([value, 'from-outside/json.py'])
})

it('what belongs to such an input lies beside it, from its folder or from an earlier call', async () => {
  const files = ['data/a.mp4', 'data/a.srt', 'work/from-outside/a.wav']
  expect(await pathsOf(files, ['../data/*.mp4'], '../data/{.}.srt', './../data/{.}.srt', '{.}.wav')).toEqual(
    ['mp4', 'mp4', 'srt', 'wav'].map(ending => `from-outside/a.${ending}`)
  )
})

it('files of the current folder keep their names, and so does one whose name the user wrote', async () => {
  expect(await pathsOf(['work/a.py', 'work/a.txt'], ['*.py'], '{.}.txt')).toEqual(['a.py', 'a.py', 'a.txt'])
  expect(await pathsOf(['a/rules.txt'], [':::', 'a'], '../{}/rules.txt')).toEqual(['a', 'rules.txt'])
})

it('no input takes the place of a --basefile from another folder', async () => {
  const dir = await folder({ 'helper.py': 'mine', 'inbox/helper.py': 'theirs' })
  const words = { all: [], inputs: ['*'], command: ['python3', '-m', 'helper', '{}'] }
  const withBase = async (name: string) =>
    await prepareMap(words, { basefile: [name], output: 'table', retries: 1 }, join(dir, 'inbox'))
  await expect(withBase('../helper.py')).rejects.toThrow('would find both as helper.py')
  expect((await withBase('helper.py')).commands).toHaveLength(1)
})
