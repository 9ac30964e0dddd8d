import { execFileSync } from 'node:child_process'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { brotliDecompressSync } from 'node:zlib'
import { onTestFinished } from 'vitest'
import type { Expected } from './make-fixture.ts'
import { ROOT } from './releases.ts'

/** The data directories in every fixture. */
export const NODES = ['coordinator', 'worker-1', 'worker-2', 'worker-3'] as const

/** Unpacks what a release wrote (see make-fixture.ts), until the end of the current test. */
export async function unpackFixture(commit: string): Promise<{ readonly dir: string; readonly expected: Expected }> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-fixture-'))
  onTestFinished(async () => await rm(dir, { recursive: true, force: true }))
  const input = brotliDecompressSync(await readFile(join(ROOT, `test/upgrade/fixtures/${commit}.tar.br`)))
  execFileSync('tar', ['-xf', '-', '--no-same-owner', '-C', dir], { input })
  return { dir, expected: JSON.parse(await readFile(join(dir, 'expected.json'), 'utf8')) }
}
