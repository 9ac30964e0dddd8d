import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { HAS_ENGINE, openRig, type Rig, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, type Entry, makeImage, tar } from './support/image.ts'

const link = (name: string, linkname: string): Entry => ({ name, type: 'symlink', linkname })
const folder = (name: string): Entry => ({ name: `${name}/`, type: 'directory' })

// No engine can pause or kill a starting container, and a malicious image could make startup take hours.
describe.skipIf(CONTAINER_SKIP_REASON !== undefined || !HAS_ENGINE)('an engine that starts a container', () => {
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
    ['its directory', [link('sbin', 'chosen')]],
    ['its name', [link('sbin/docker-init', '/chosen/docker-init')]],
    ['the next directory', [link('sbin', 'usr/sbin'), link('usr/sbin', '/chosen')]],
    ['the parent directory', [link('sbin', 'usr/sbin'), link('usr', 'chosen')]]
  ])('follows no image symlink when mounting init: %s', async (_, links) => {
    expect(await run([folder('chosen'), ...links], 'find /chosen')).toBe('/chosen\n')
  })

  it('is given the resolved path of a volume beside init', async () => {
    const entries = [folder('chosen'), link('sbin', 'usr/sbin'), link('usr/sbin/v', '/chosen/v')]
    const found = await run(entries, 'touch /sbin/v/file; find /chosen', { Volumes: { '/sbin/v': {} } })
    expect(found).toBe('/chosen\n/chosen/v\n/chosen/v/file\n')
  })

  it.each([
    ['sbin', []],
    ['usr/sbin', [link('./sbin', 'usr/sbin')]],
    ['usr/bin', [link('sbin', '/usr/bin'), link('usr/sbin', 'bin')]],
    ['usr/bin', [link('usr/sbin', 'bin'), link('sbin', 'usr/sbin/')]]
  ])('preserves /sbin programs located in %s', async (place, links) => {
    const entries = [folder(place), { name: `${place}/tool`, content: 'here' }, ...links]
    expect(await run(entries, 'cat /sbin/tool')).toBe('here')
  })

  it('limits the number of PATH entries', async () => {
    const PATH = `/bin${':/more'.repeat(1000)}`
    const script = 'echo $PATH | tr : " " | wc -w'
    expect(await run([], script, { Env: [`PATH=${PATH}`] })).toBe('32\n')
    expect(await run([], script, {}, { PATH })).toBe('32\n')
  })

  it('copies no image files into tmpfs mounts', async () => {
    const folders = ['tmp', 'var/tmp', 'cache/user', 'cache/shared']
    const files = folders.map(name => ({ name: `${name}/file`, content: '' }))
    expect(await run(files, `cd /; find ${folders.join(' ')} -type f`)).toBe('')
  })
})
