import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { CommandFolder } from '../../support/command.ts'

describe('examples without containers', () => {
  let folder: CommandFolder
  beforeAll(async () => {
    folder = await CommandFolder.make()
  })
  afterAll(async () => {
    await folder.remove()
  })

  it('previews a built-in partitioner with "engine test"', async () => {
    const test = ['engine', 'test', 'lines', '--input', 'numbers.txt', '--param', 'count=400', '--out', 'pieces']
    const { code, stdout, stderr } = await folder.run(test)
    expect(stdout, stderr).toContain('lines makes 3 chunks')
    expect(code).toBe(0)
    expect(await readFile(join(folder.dir, 'pieces/data_2.bin'), 'utf8')).toMatch(/^801\n(\d+\n)*1000\n$/)

    // A sandboxed engine.
    await writeFile(join(folder.dir, 'days.csv'), 'day,sold\n2026-01-02,3\n2026-02-01,4\n2026-01-05,5\n')
    const byMonth = [
      'engine',
      'test',
      'range',
      '--input',
      'days.csv',
      '--param',
      'column=day',
      '--param',
      'every=month'
    ]
    const cut = await folder.run([...byMonth, '--out', 'months'])
    expect(cut.code, cut.stderr).toBe(0)
    expect(await readFile(join(folder.dir, 'months/data_000000001.bin'), 'utf8')).toBe('day,sold\n2026-02-01,4\n')
  })

  it('rejects --input for an example without input', async () => {
    const { code, stderr } = await folder.run(['example', 'run', 'mathematics', '--input', '.'])
    expect(stderr).toContain('takes no input')
    expect(code).toBe(2)
  })

  it('rejects an unknown example and lists the valid ones', async () => {
    const { code, stderr } = await folder.run(['example', 'run', 'dreams'])
    expect(stderr).toContain('choose one of')
    expect(stderr).toContain('simulation')
    expect(code).toBe(2)
  })
})
