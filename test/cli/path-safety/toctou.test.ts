import { createHash } from 'node:crypto'
import fs from 'node:fs'
import { readFile } from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { basename, join } from 'node:path'
import { Readable } from 'node:stream'
import { afterEach, expect, it, vi } from 'vitest'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { folder } from '../../support/folder.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'
import { downloadFiles, partialDownloadPath } from '../../../src/sdk/results/result-directory.ts'

// TOCTOU attacks by another user with write access to the directory.

const TEXT = '#\ntheir key\n'
const FILE = { path: 'b', size: TEXT.length, sha256: createHash('sha256').update(TEXT).digest('hex') }
const client = {
  get: async () => ({}),
  download: async (_: unknown, start: number) => Readable.from([Buffer.from(TEXT.slice(start))])
} as unknown as Nightshift

afterEach(() => {
  vi.restoreAllMocks()
  syncBuiltinESMExports()
  vi.unstubAllEnvs()
})

it('does not resume a download into a file swapped for a symlink', async () => {
  const keys = join(await folder({ keys: 'mine' }), 'keys')
  const begun = partialDownloadPath('b', FILE)
  const out = await folder({ [begun]: '#' })
  const real = fs.lstatSync as (...args: unknown[]) => never
  vi.spyOn(fs, 'lstatSync').mockImplementation((...args) => {
    const info = real(...args)
    if (basename(String(args[0])) === begun) {
      fs.rmSync(join(out, begun))
      fs.symlinkSync(keys, join(out, begun))
    }
    return info
  })
  syncBuiltinESMExports()
  await expect(downloadFiles(TERMINAL, client, [FILE], out, 'it')).rejects.toThrow(begun)
  expect(await readFile(keys, 'utf8')).toBe('mine')
})
