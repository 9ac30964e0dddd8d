import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { folder } from '../../support/folder.ts'
import { Sandbox } from './sandboxed.ts'

// Built-in engines run without approval, and their parameters may come from an untrusted template.

it('rejects path traversal in the output name of an unsandboxed engine', async () => {
  const file = join(await folder(), 'profile')
  await writeFile(file, 'mine')
  const sandbox = await Sandbox.open({ isolation: 'process' })
  onTestFinished(async () => await sandbox.close())
  const assemble = async (output: string) =>
    await sandbox.assemble('schema', [{ 'a.jsonl': '1\n' }], { schema: {}, output })
  await expect(assemble('../'.repeat(20) + file.slice(1))).rejects.toThrow('is not a name')
  expect(await readFile(file, 'utf8')).toBe('mine')
  expect(Object.keys(await assemble('all/rows.jsonl'))).toEqual(['all/rows.jsonl'])
})
