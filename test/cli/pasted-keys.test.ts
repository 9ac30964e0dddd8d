import { readFile } from 'node:fs/promises'
import { expect, it } from 'vitest'

it.each(['README.md', 'docs/api.md', 'src/cli/access/key.ts'])(
  'lines to paste in %s give curl no key or link among its words, where other users would see it',
  async file => {
    const lines = (await readFile(file, 'utf8')).split('\n').filter(line => /\bcurl -/.test(line))
    const keyed = lines.filter(line => line.includes('Authorization'))
    expect(keyed).not.toEqual([])
    for (const line of keyed) expect(line).toContain(' -H @')
    for (const line of lines) expect(line).not.toMatch(/curl .*\.link/)
  }
)
