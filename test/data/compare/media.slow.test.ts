import { execFileSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { compareFiles } from '../../../src/data/compare/compare-files.ts'
import type { CompareRules } from '../../../src/model/comparison.ts'
import { withProposedRules } from '../../../src/model/proposed-rules.ts'
import { folder } from '../../support/folder.ts'
import { compare } from './compare.ts'

describe('pictures', () => {
  let dir: string
  beforeAll(() => {
    dir = mkdtempSync(join(tmpdir(), 'pictures-'))
    execFileSync('/usr/bin/python3', [join(import.meta.dirname, 'pictures.py'), dir])
  })
  afterAll(() => rmSync(dir, { recursive: true }))
  const compared = async (name: string, rules: CompareRules = {}, tolerance?: number) =>
    await compareFiles([join(dir, 'a'), join(dir, 'b')], [name], { rules, tolerance })

  it.each(['empty-mask.png', 'other-class.tif', 'other-class.webp', 'shifted-labels.png', 'brighter.png'])(
    'differ where a region moves one way: %s',
    async name => {
      const { largest } = await compared(name)
      expect(largest).toMatchObject([{ severity: 'different' }])
      if (!name.endsWith('.png')) return
      expect((await compared(name, {}, 1e-9)).largest).toHaveLength(1)
      expect((await compared(name, withProposedRules({}, largest))).largest).toEqual([])
    }
  )

  it('differ in the label of a small cell', async () => {
    expect((await compared('small-cell.png')).largest).toMatchObject([{ expected: '5', actual: '4' }])
  })

  it.each(['scattered.png', 'scattered-deep.png'])('are equal with scattered rounding: %s', async name => {
    expect(await compared(name)).toMatchObject({ largest: [], accepted: { file: name } })
  })

  it.each(['dated.png', 'dated.jpg'])('are equal with another date, which is unverified: %s', async name => {
    expect(await compared(name)).toEqual({ largest: [], unverified: [`${name}: its dates and comments`] })
  })

  it.each(['stuffed.png', 'turned.jpg'])('differ in other metadata: %s', async name => {
    expect((await compared(name)).largest).toHaveLength(1)
  })

  it('are decoded in every form of PNG', async () => {
    const names = readdirSync(join(dir, 'a')).filter(name => name.startsWith('pixel-'))
    expect(names.length).toBeGreaterThan(11)
    for (const name of names) {
      const actual = name.includes('16') ? '65535' : '255'
      const pixel = { place: 'pixel (29, 43)', expected: '0', actual }
      expect((await compared(name)).largest, name).toMatchObject([pixel])
    }
  })

  it('need no other program as PNG', async () => {
    vi.stubEnv('PATH', '')
    const { largest } = await compared('scattered.png').finally(() => vi.unstubAllEnvs())
    expect(largest).toEqual([])
  })
})

describe('a quiet passage after a loud one', () => {
  const RATE = 48_000
  const hash = (i: number): number => ((Math.sin(i * 12.9898) * 43_758.5453) % 1) / 2

  async function encoded(name: string, quiet: (i: number) => number): Promise<Buffer> {
    const path = join(await folder(), name)
    const samples = Int16Array.from(
      { length: 2 * RATE },
      (_, i) => 32_000 * (i < RATE / 5 ? 0.9 * Math.sin(i / 16) : quiet(i))
    )
    execFileSync('ffmpeg', ['-v', 'error', '-f', 's16le', '-ar', `${RATE}`, '-i', '-', path], { input: samples })
    return readFileSync(path)
  }

  it.each(['a.mp3', 'a.m4a'])('is judged at its own level in %s', async name => {
    const tone = await encoded(name, i => 0.1 * Math.sin(i / 19))
    for (const other of [() => 0, (i: number) => 0.1 * Math.sin(i / 17)])
      expect((await compare(name, tone, await encoded(name, other))).largest).toHaveLength(1)
  })

  it.each(['a.m4a', 'a.opus', 'a.wav'])('may be noise that an encoder rounds otherwise in %s', async name => {
    const [a, b] = [
      await encoded(name, i => 0.1 * hash(i)),
      await encoded(name, i => 0.1 * hash(i) + hash(-i) / 32_000)
    ]
    expect(await compare(name, a, b)).toMatchObject({ largest: [], accepted: { file: name } })
  })
})
