import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, statfsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { DEFAULT_IMAGE_RULES } from '../../src/model/owner-rules.ts'
import { openRig } from './support/engine.ts'
import { makeImage, sparseFile, tar, type TestImage } from './support/image.ts'
import { PrivateEngine } from './support/private-engine.ts'

const MIB = 1024 * 1024
const WHY_NOT = PrivateEngine.whyNot()
if (WHY_NOT !== undefined) console.warn(`tests of an engine's disk are skipped: ${WHY_NOT}`)

describe.skipIf(WHY_NOT !== undefined)('image decompression bombs', () => {
  const dir = mkdtempSync(join(tmpdir(), 'nightshift-bombs-'))
  const disk = join(dir, 'disk')
  let engine: PrivateEngine

  beforeAll(async () => {
    execFileSync('truncate', ['-s', '700M', `${dir}/disk.img`])
    execFileSync('mkfs.ext4', ['-q', '-F', '-m', '0', `${dir}/disk.img`])
    execFileSync('mkdir', [disk])
    execFileSync('mount', ['-o', 'loop', `${dir}/disk.img`, disk])
    engine = await PrivateEngine.start(join(disk, 'engine'))
  })
  afterAll(async () => {
    await engine.stop()
    execFileSync('umount', ['--lazy', disk])
    rmSync(dir, { recursive: true, force: true })
  })

  /** Runs an image and keeps sampling free space afterwards, as an engine continues after its client aborts. */
  const run = async (image: TestImage, maxBytes: number): Promise<{ code: string; leastMiB: number }> => {
    const rules = { ...DEFAULT_IMAGE_RULES, maxBytes }
    const rig = await openRig({ socket: engine.socket, scratchDir: join(disk, 'scratch'), rules })
    let leastMiB = Infinity
    const timer = setInterval(() => {
      const { bavail, bsize } = statfsSync(disk)
      leastMiB = Math.min(leastMiB, (bavail * bsize) / MIB)
    }, 20)
    const { outcome } = await rig.run(image, 'true')
    await delay(3000)
    clearInterval(timer)
    await rig.close()
    return { code: outcome.ok ? '' : outcome.code, leastMiB }
  }

  it('are rejected if they would exhaust the engine disk', async () => {
    const layer = await tar([{ name: 'zeros', content: Buffer.alloc(480 * MIB) }])
    const { code, leastMiB } = await run(makeImage([layer]), 500 * MIB)
    expect(code).toBe('DISK_FULL')
    expect(leastMiB).toBeGreaterThan(500)
  })

  it('are rejected if they repeat one layer many times', async () => {
    const layer = await tar([{ name: 'zeros', content: Buffer.alloc(10 * MIB) }])
    const { code, leastMiB } = await run(makeImage(Array.from({ length: 12 }, () => layer)), 100 * MIB)
    expect(code).toBe('IMAGE_REFUSED')
    expect(leastMiB).toBeGreaterThan(500)
  })

  it('are rejected if only the engine supports their compression', async () => {
    const layer = await tar([{ name: 'zeros', content: Buffer.alloc(150 * MIB) }])
    const packed = execFileSync('bzip2', ['-1'], { input: layer })
    const { code, leastMiB } = await run(makeImage([packed], { gzip: false }), 100 * MIB)
    expect(code).toBe('IMAGE_UNAVAILABLE')
    expect(leastMiB).toBeGreaterThan(500)
  })

  it('are rejected if their paths imply too many directories', async () => {
    const names = Array.from({ length: 150 }, (_, i) => `${i}${'/a'.repeat(200)}`)
    const { code } = await run(makeImage([await tar(names.map(name => ({ name, content: '' })))]), 100 * MIB)
    expect(code).toBe('IMAGE_REFUSED')
  })

  it('are rejected if they have sparse files, which an engine expands', async () => {
    const { code, leastMiB } = await run(makeImage([await tar([sparseFile(1024 * MIB)])]), 100 * MIB)
    expect(leastMiB).toBeGreaterThan(500)
    expect(code).toBe('IMAGE_UNAVAILABLE')
  })

  it('are evicted even if all their files are empty', async () => {
    const rules = { ...DEFAULT_IMAGE_RULES, quotaBytes: 20 * MIB }
    const rig = await openRig({ socket: engine.socket, scratchDir: join(disk, 'scratch'), rules })
    for (const folder of ['a', 'b']) {
      const files = Array.from({ length: 6000 }, (_, i) => ({ name: `${folder}/${i}`, content: '' }))
      await rig.run(makeImage([await tar(files)]), 'true')
    }
    expect(rig.notes.filter(note => note.startsWith('Removed the image'))).toHaveLength(1)
    await rig.close()
  })
})
