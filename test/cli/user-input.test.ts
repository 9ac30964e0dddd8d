import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { givenLines } from '../../src/fs/read-text.ts'
import { readSecret } from '../../src/cli/user-input.ts'
import { folder } from '../support/folder.ts'

async function linesOf(content: string | Uint8Array): Promise<readonly string[]> {
  const lines: string[] = []
  const file = join(await folder({ lines: content }), 'lines')
  for await (const line of givenLines(file, 100_000, 'NS_E_LEDGER')) lines.push(line)
  return lines
}

it('a file from elsewhere is read line by line, and an endless line is no reason to fill the memory', async () => {
  const long = 'ä'.repeat(90_000)
  expect(await linesOf(`a\n\n${long}\nend`)).toEqual(['a', '', long, 'end'])
  expect(await linesOf('a\n')).toEqual(['a'])
  await expect(linesOf('a'.repeat(300_000))).rejects.toMatchObject({ code: 'NS_E_LEDGER' })
  await expect(linesOf(Uint8Array.of(0x61, 0xff, 0x0a))).rejects.toThrow('not text')
})

it("no secret is read by a link in a stranger's folder, but one in a volume of Kubernetes is", async () => {
  const dir = await folder({ 'mine/key': 'mine', 'theirs/.env': 'mine', 'theirs/key': 'a', 'volume/..2026/key': 'b' })
  const links = {
    'theirs/away': '../mine/key',
    'theirs/keys': '../mine',
    'theirs/hidden': '.env',
    'theirs/..data': '../mine',
    'theirs/as-volume': '..data/key',
    'theirs/volume': '../volume',
    'volume/..data': '..2026',
    'volume/key': '..data/key'
  }
  for (const [path, target] of Object.entries(links)) await symlink(target, join(dir, path))
  const read = async (path: string): Promise<string> => await readSecret('key', join(dir, path))
  for (const name of ['away', 'keys/key', 'hidden', 'as-volume', 'volume/key'])
    await expect(read(`theirs/${name}`), name).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  expect(await Promise.all(['theirs/key', 'theirs/.env', 'volume/key'].map(read))).toEqual(['a', 'mine', 'b'])
})
