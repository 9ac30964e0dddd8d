import { rename, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { checkForNetwork, checkForOthers, FileFinder, type LocalFile } from '../../../src/cli/map/files.ts'
import { prepareMap } from '../../../src/cli/map/prepare.ts'
import { runMap } from '../../../src/cli/map/run.ts'
import { folder } from '../../support/folder.ts'

it('a list or an archive from elsewhere cannot send hidden files, or files of other folders, to others', async () => {
  const home = await folder({ 'work/a.txt': 'a', 'work/.env': 'KEY=1', 'work/sub/.ssh/id': 'key', diary: 'mine' })
  const work = join(home, 'work')
  await symlink('../diary', join(work, 'cat.jpg'))
  await symlink('..', join(work, 'up'))
  await symlink('a.txt', join(work, 'b.txt'))
  await symlink('.env', join(work, 'c.txt'))
  const named = async (name: string): Promise<readonly LocalFile[]> =>
    (await new FileFinder(work).withFiles([{ text: name }])).flatMap(({ file }) => file ?? [])
  for (const name of ['.env', './sub/.ssh/id', 'cat.jpg', 'up/diary', 'c.txt'])
    await expect(
      named(name).then(async files => checkForOthers(files, work)),
      name
    ).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  for (const name of ['a.txt', './b.txt', 'a value']) await checkForOthers(await named(name), work)
  const [outside] = await new FileFinder(work).named(['../diary'])
  await checkForOthers(outside?.file === undefined ? [] : [outside.file], work)
  // nor is a link into a hidden folder followed where it lies outside of this one
  await symlink('work/sub/.ssh', join(work, '../keys'))
  const keys = (await new FileFinder(work).named(['../keys/*'])).flatMap(({ file }) => file ?? [])
  await expect(checkForOthers(keys, work)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it('nor by the second name that a disk of Windows has for a hidden file', async () => {
  const work = await folder({ 'ENV~1': 'KEY=1' })
  const sent = checkForOthers([{ path: 'ENV~1', hostPath: join(work, 'ENV~1') }], work)
  await expect(sent).rejects.toThrow('hidden')
})

it('nor by a folder that is a link, where it lies outside of this one', async () => {
  const home = await folder({ 'work/a': '', 'theirs/all/a.jpg': 'a', 'letters/diary': 'mine' })
  await symlink('../letters', join(home, 'theirs/pictures'))
  await symlink('all', join(home, 'theirs/latest'))
  const work = join(home, 'work')
  const check = async (name: string): Promise<void> =>
    await checkForOthers(
      (await new FileFinder(work).named([name])).flatMap(({ file }) => file ?? []),
      work
    )
  await expect(check('../theirs/pictures/*')).rejects.toThrow('a link that leaves its folder')
  for (const name of ['../theirs/latest/*', '../letters/*']) await check(name)
})

it.each([{ lines: ['list'] }, { rows: ['list'] }])('nor as the lines of a list that is a link: %o', async input => {
  const home = await folder({ 'work/own': 'a,b\n1,2\n', '.aws/credentials': 'a,b\nKEY,1\n' })
  const cwd = join(home, 'work')
  const before = process.cwd()
  process.chdir(cwd)
  onTestFinished(() => process.chdir(before))
  const words = { all: [], inputs: [], command: ['echo'] }
  // where it goes on, it finds no coordinator
  const options = { ...input, trust: 'open', output: 'table', retries: 1, data: join(home, 'none') } as const
  vi.stubEnv('NIGHTSHIFT_DATA', join(home, 'data'))
  onTestFinished(() => void vi.unstubAllEnvs())
  await symlink('../.aws/credentials', 'list')
  await expect(runMap(words, options)).rejects.toThrow('machines of others would get')
  await rename('own', 'list')
  await expect(runMap(words, options)).rejects.toMatchObject({ code: 'NS_E_NO_COORDINATOR' })
})

it('nor by a value in the name of a file that goes along', async () => {
  const home = await folder({ 'work/a.srt': '', 'films/b/b.srt': '', 'films/.key/id': '', '.ssh/id': '', diary: '' })
  const work = join(home, 'work')
  const check = async (name: string, value: string): Promise<void> => {
    const words = { all: [], inputs: [], command: ['echo', ':::', value] }
    const { commands } = await prepareMap(words, { transferfile: [name], output: 'table', retries: 1 }, work)
    await checkForOthers(commands[0]?.command.files ?? [], work)
  }
  await expect(check('{}', '../.ssh/id')).rejects.toThrow('a hidden file')
  await expect(check('{}', join(home, '.ssh/id'))).rejects.toThrow('a hidden file')
  await expect(check('{}/*', join(home, '.ssh'))).rejects.toThrow('a hidden file')
  await expect(check('{}', join(home, '.ssh/*'))).rejects.toThrow('there is no file')
  await expect(check('../films/{}', '.key/id')).rejects.toThrow('a hidden file')
  await expect(check('{}', '../diary')).rejects.toThrow('outside of the folder')
  await expect(check('../films/{}', '../diary')).rejects.toThrow('outside of the folder')
  await check('{.}.srt', 'a.mp4')
  await check('../films/{.}.srt', 'b/b.mp4')
  await check('../.ssh/id', 'named by its user')
})

it('nor by a value that is a pattern, while the name around it may be one', async () => {
  const film = '[a] (🐀|\\\\) {1}*'
  const work = await folder({ 'keys/id.pem': '', 'a.srt': '', [`${film}/${film}.srt`]: '', [`${film}/a.srt`]: '' })
  const sent = async (name: string, value: string): Promise<unknown> => {
    const words = { all: [], inputs: [], command: ['echo', ':::', value] }
    const { commands } = await prepareMap(words, { transferfile: [name], output: 'table', retries: 1 }, work)
    return commands[0]?.command.files.map(({ path }) => path)
  }
  for (const name of ['{/.}.srt', '{.}.*'])
    for (const value of ['{**,x}|x.mp4', '*.mp4', '?.mp4', '[a].mp4', '"a".mp4'])
      await expect(sent(name, value), `${name} ${value}`).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
  for (const name of ['{.}.srt', '{.}.*', '*/{/.}.s?t'])
    expect(await sent(name, `${film}/${film}.mp4`), name).toEqual([`${film}/${film}.srt`])
})

it("nor by a name that a shell has found, which is no file's and would be a pattern again", async () => {
  const work = await folder({ 'letters/a.mp4': '', diary: '' })
  await symlink('nothing', join(work, '{**,x}.mp4'))
  for (const name of ['{**,x}.mp4', '{**,\uFFFD}.mp4', '*|x.mp4'])
    await expect(new FileFinder(work).named([name]), name).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
})

it('nor by a link to another folder of the home, where the command is called in that', async () => {
  const home = await folder({ 'theirs/a.jpg': 'a', 'letters/diary': 'mine' })
  vi.stubEnv('HOME', home)
  onTestFinished(() => void vi.unstubAllEnvs())
  await symlink('../letters/diary', join(home, 'theirs/b.jpg'))
  await symlink('a.jpg', join(home, 'theirs/c.jpg'))
  const check = async (name: string): Promise<void> =>
    await checkForOthers(
      (await new FileFinder(home).named([name])).flatMap(({ file }) => file ?? []),
      home
    )
  await expect(check('theirs/*')).rejects.toThrow('a link that leaves its folder')
  for (const name of ['theirs/[ac].jpg', 'letters/*']) await check(name)
})

it('nor by a link to what lies beside the folder of a stranger, as among downloads', async () => {
  const downloads = await folder({ 'theirs/all/a.jpg': 'a', 'statement.pdf': 'mine' })
  const links = { photos: '..', 'b.jpg': '../statement.pdf', latest: 'all', 'c.jpg': 'all/a.jpg' }
  for (const [name, target] of Object.entries(links)) await symlink(target, join(downloads, 'theirs', name))
  const check = async (name: string): Promise<void> =>
    await checkForOthers(
      (await new FileFinder(downloads).named([name])).flatMap(({ file }) => file ?? []),
      downloads
    )
  for (const name of ['theirs/photos/*', 'theirs/*.jpg'])
    await expect(check(name), name).rejects.toThrow('a link that leaves its folder')
  for (const name of ['theirs/latest/*', 'theirs/c.jpg', 'statement.pdf']) await check(name)
})

it('nor by a link to the folder that it is in, which is all that an archive needs to have', async () => {
  const downloads = await folder({ 'all/a.jpg': 'a', 'statement.pdf': 'mine' })
  for (const [name, target] of Object.entries({ photos: '.', latest: 'all' }))
    await symlink(target, join(downloads, name))
  const filesOf = async (name: string) =>
    (await new FileFinder(downloads).named([name])).flatMap(({ file }) => file ?? [])
  for (const name of ['photos/*', 'photos/**/*.jpg']) {
    await expect(checkForOthers(await filesOf(name), downloads), name).rejects.toThrow('a link that leaves its folder')
    await expect(checkForNetwork(await filesOf(name)), name).rejects.toThrow('commands could send away')
  }
  await checkForOthers(await filesOf('latest/*'), downloads)
})

/** The folder of a stranger with these files and links, and the check of one of its files. */
async function withLinks(files: Record<string, string>, links: Record<string, string>) {
  const theirs = await folder(files)
  for (const [name, target] of Object.entries(links)) await symlink(target, join(theirs, name))
  const check = async (path: string) => await checkForOthers([{ path, hostPath: join(theirs, path) }], theirs)
  return { theirs, check }
}

it('nor a file that a hidden name here is a link to, as its user may have written a key there', async () => {
  const { check } = await withLinks(
    { 'in/a.txt': 'KEY=1', 'in/b.txt': 'b' },
    { '.env': 'in/a.txt', '.gone': 'nothing' }
  )
  await expect(check('in/a.txt')).rejects.toThrow('to which .env is a link')
  await check('in/b.txt')
})

it('nor one in a folder that such a name is a link to, unless that is above this one', async () => {
  const { theirs, check } = await withLinks(
    { 'in/token': 'KEY=1', 'input/b.txt': 'b' },
    { '.secrets': 'in', '.top': '..' }
  )
  await expect(check('in/token')).rejects.toThrow('to which .secrets is a link')
  await check('input/b.txt')
  await symlink('.', join(theirs, '.keys'))
  await expect(check('input/b.txt')).rejects.toThrow('to which .keys is a link')
})
