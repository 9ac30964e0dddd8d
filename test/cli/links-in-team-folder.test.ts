import { chmod, readdir, readFile, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { completeRecipe } from '../../src/images/recipes/recipe.ts'
import { nightshift } from '../support/command.ts'
import { folder } from '../support/folder.ts'

const OF_THEM = "by way of another user's folder or link"

/** A team's folder, with a link to a closed one of this user. */
async function folders(): Promise<{ mine: string; team: string }> {
  const [mine, team] = [await folder({ 'pay.csv': 'name\nsecret\n' }), await folder({ 'open.csv': 'name\nada\n' })]
  await chmod(team, 0o777)
  await symlink(mine, join(team, 'link'))
  return { mine, team }
}

it("a partitioner that is a program cuts a team's file, but none of this user behind a link there", async () => {
  const { team } = await folders()
  const out = join(team, 'chunks')
  const cut = ['engine', 'test', 'key', '--param', 'column=name', '--allow-process-isolation', '--out', out, '--input']
  expect((await nightshift(...cut, join(team, 'link/pay.csv'))).stderr).toContain(OF_THEM)
  await nightshift(...cut, join(team, 'open.csv'))
  const [chunk = ''] = await readdir(out)
  expect(await readFile(join(out, chunk), 'utf8')).toBe('name\nada\n')
})

it('no key is read by such a link, as the coordinator that gets it may be theirs', async () => {
  const file = join((await folders()).team, 'link/pay.csv')
  expect((await nightshift('login', '127.0.0.1:9', '--key-file', file)).stderr).toContain(OF_THEM)
})

it('nor the requirements of an image, by which their app would get the cached packages of another', async () => {
  const { team } = await folders()
  await expect(completeRecipe(team, { python: 'link/pay.csv' })).rejects.toThrow(OF_THEM)
  await completeRecipe(team, { python: 'open.csv' })
})

it.runIf(process.platform === 'linux').each(['template new night --app hello', 'key network'])(
  '"%s" writes to the folder of a team, but not where a link there leads',
  async command => {
    const { mine, team } = await folders()
    const write = async (name: string) => await nightshift(...command.split(' '), '--out', join(team, name))
    expect((await write('link/new')).stderr).toContain(OF_THEM)
    expect(await readdir(mine)).toEqual(['pay.csv'])
    expect((await write('new')).code).toBe(0)
    expect((await write('new')).stderr).toContain(`${join(team, 'new')} exists already`)
  }
)
