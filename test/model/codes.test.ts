import { readdir, readFile } from 'node:fs/promises'
import { describe, expect, it } from 'vitest'
import { ERROR_CODES } from '../../src/model/errors.ts'
import { REASON_CODES } from '../../src/model/reasons.ts'

const ALL: readonly string[] = [...REASON_CODES, ...ERROR_CODES]
/** Files that list codes without using them. */
const DEFINITIONS = ['model/reasons.ts', 'model/errors.ts', 'model/task.ts']

/** All source text except code definitions, generated protobuf code and comments. */
async function program(): Promise<string> {
  const files = await readdir('src', { recursive: true })
  const used = files
    .map(file => file.replaceAll('\\', '/'))
    .filter(file => file.endsWith('.ts') && !DEFINITIONS.includes(file) && !file.startsWith('protocol/generated/'))
  const texts = await Promise.all(used.map(async file => await readFile(`src/${file}`, 'utf8')))
  return texts.join('\n').replace(/^\s*(\/\/|\/?\*).*$/gm, '')
}

describe('codes', () => {
  it('are listed once each', () => {
    expect([...new Set(ALL)]).toEqual(ALL)
  })

  it('are all used by the program', async () => {
    const text = await program()
    expect(ALL.filter(code => !text.includes(`'${code}'`))).toEqual([])
  })
})
