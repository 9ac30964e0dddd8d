import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { folder } from '../support/folder.ts'

const PROGRAM = fileURLToPath(new URL('support/short-of-files.ts', import.meta.url))

it.each(['store', 'mirror', 'blobs', 'compacted database'])(
  'writes to the %s wait out file descriptor exhaustion, log it and lose nothing',
  async what => {
    const line = 'ulimit -n 256; exec "$0" "$@"'
    const { stdout } = await promisify(execFile)('sh', ['-c', line, process.execPath, PROGRAM, what, await folder({})])
    expect(stdout).toMatch(/no more files can be opened.*wait[^]*go on[^]*\nlost: 0\n$/)
  }
)
