import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { HAS_ENGINE, openRig, type Rig, WHY_NOT } from './support/engine.ts'
import { busyboxLayer, type Entry, makeImage, tar } from './support/image.ts'

const link = (name: string, linkname: string): Entry => ({ name, type: 'symlink', linkname })
const folder = (name: string): Entry => ({ name: `${name}/`, type: 'directory' })

// Until a container has started no engine can pause or end it, and an image could make that take hours.
describe.skipIf(WHY_NOT !== undefined || !HAS_ENGINE)('an engine that starts a container', () => {
  let rig: Rig
  beforeAll(async () => {
    rig = await openRig()
  })
  afterAll(async () => {
    await rig.close()
  })

  const run = async (entries: readonly Entry[], script: string, config = {}, env = {}): Promise<string> => {
    const image = makeImage([await busyboxLayer(), await tar(entries)], { config })
    const { outcome, log } = await rig.run(image, script, { task: { env } })
    expect(outcome).toMatchObject({ ok: true })
    return log
  }

  it.each([
    ['its folder', [link('sbin', 'chosen')], {}],
    ['its name', [link('sbin/docker-init', '/chosen/docker-init')], {}],
    ['the next folder', [link('sbin', 'usr/sbin'), link('usr/sbin', '/chosen')], {}],
    ['the folder above', [link('sbin', 'usr/sbin'), link('usr', 'chosen')], {}],
    ['a volume beside it', [link('sbin', 'usr/sbin'), link('usr/sbin/v', '/chosen/v')], { Volumes: { '/sbin/v': {} } }]
  ])('follows no link of the image to the place of the first process: %s', async (_, links, config) => {
    expect(await run([folder('chosen'), ...links], 'find /chosen', config)).toBe('/chosen\n')
  })

  it.each([
    ['sbin', []],
    ['usr/sbin', [link('./sbin', 'usr/sbin')]],
    ['usr/bin', [link('sbin', '/usr/bin'), link('usr/sbin', 'bin')]],
    ['usr/bin', [link('usr/sbin', 'bin'), link('sbin', 'usr/sbin/')]]
  ])('leaves the programs of /sbin that are in %s', async (place, links) => {
    const entries = [folder(place), { name: `${place}/tool`, content: 'here' }, ...links]
    expect(await run(entries, 'cat /sbin/tool')).toBe('here')
  })

  it('looks for the program in few folders', async () => {
    const PATH = `/bin${':/more'.repeat(1000)}`
    const script = 'echo $PATH | tr : " " | wc -w'
    expect(await run([], script, { Env: [`PATH=${PATH}`] })).toBe('32\n')
    expect(await run([], script, {}, { PATH })).toBe('32\n')
  })

  it('copies no files of the image into the folders in memory', async () => {
    const folders = ['tmp', 'var/tmp', 'cache/user', 'cache/shared', 'data']
    const files = folders.map(name => ({ name: `${name}/file`, content: '' }))
    expect(await run(files, `cd /; find ${folders.join(' ')} -type f`, { Volumes: { '/data': {} } })).toBe('')
  })
})
