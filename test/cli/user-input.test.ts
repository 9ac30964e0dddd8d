import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { readUntrustedLines } from '../../src/fs/read-text.ts'
import { readSecret } from '../../src/cli/user-input.ts'
import { folder } from '../support/folder.ts'

async function linesOf(content: string | Uint8Array): Promise<readonly string[]> {
  const lines: string[] = []
  const file = join(await folder({ lines: content }), 'lines')
  for await (const line of readUntrustedLines(file, 100_000, 'NS_E_LEDGER')) lines.push(line)
  return lines
}

it('reads lines, and rejects overlong lines and invalid UTF-8', async () => {
  const long = 'ä'.repeat(90_000)
  expect(await linesOf(`a\n\n${long}\nend`)).toEqual(['a', '', long, 'end'])
  expect(await linesOf('a\n')).toEqual(['a'])
  await expect(linesOf('a'.repeat(300_000))).rejects.toMatchObject({ code: 'NS_E_LEDGER' })
  await expect(linesOf(Uint8Array.of(0x61, 0xff, 0x0a))).rejects.toThrow('not text')
})

it('reads a secret through a symlink that the user names', async () => {
  const dir = await folder({ '.secrets/key': 'mine' })
  await symlink('.secrets/key', join(dir, 'key'))
  expect(await readSecret('key', join(dir, 'key'))).toBe('mine')
})
