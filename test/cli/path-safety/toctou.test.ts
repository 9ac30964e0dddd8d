import { createHash } from 'node:crypto'
import { promises as system } from 'node:fs'
import { readFile, rm, symlink } from 'node:fs/promises'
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
  download: async (_: unknown, start: number) => Readable.from([Buffer.from(TEXT.slice(start))])
} as unknown as Nightshift

afterEach(() => {
  vi.restoreAllMocks()
  syncBuiltinESMExports()
  vi.unstubAllEnvs()
})

/** Runs `act` once, right after the first successful stat of `file`. */
function afterStat(method: 'stat' | 'lstat', file: string, act: () => Promise<void>): void {
  const real = system[method] as (...args: unknown[]) => Promise<never>
  let isDone = false
  vi.spyOn(system, method).mockImplementation(async (...args) => {
    const info = await real(...args)
    // The directory may be accessed through another path.
    if (basename(String(args[0])) !== basename(file) || isDone) return info
    isDone = true
    await act()
    return info
  })
  syncBuiltinESMExports()
}

async function swap(path: string, target: string): Promise<void> {
  await rm(path, { recursive: true })
  await symlink(target, path)
}

it('does not resume a download into a file swapped for a symlink', async () => {
  const keys = join(await folder({ keys: 'mine' }), 'keys')
  const begun = partialDownloadPath('b', FILE)
  const out = await folder({ [begun]: '#' })
  afterStat('lstat', join(out, begun), async () => await swap(join(out, begun), keys))
  await expect(downloadFiles(TERMINAL, client, [FILE], out, 'it')).rejects.toThrow(begun)
  expect(await readFile(keys, 'utf8')).toBe('mine')
})
