import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { Readable } from 'node:stream'
import { expect, it, onTestFinished } from 'vitest'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { folder } from '../../support/folder.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'
import { downloadFiles } from '../../../src/sdk/results/result-directory.ts'

it.runIf(process.platform === 'linux' && process.getuid?.() === 0)(
  'reports a full disk rather than a corrupt result',
  async () => {
    const dir = await folder()
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=64k,mode=700', 'tmpfs', dir])
    onTestFinished(() => void execFileSync('umount', ['-l', dir]))
    const data = Buffer.alloc(100_000)
    const client = { download: async () => Readable.from([data]) } as unknown as Nightshift
    const file = { path: 'a', size: data.length, sha256: hash('sha256', data) }
    await expect(downloadFiles(TERMINAL, client, [file], dir, 'the result')).rejects.toThrow('no space')
  }
)
