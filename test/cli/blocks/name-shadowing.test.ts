import { chown } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { blockOrTag } from '../../../src/sdk/jobs/prepare-job.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

const OTHER_UID = 65534

describe.runIf(process.getuid?.() === 0)("another user's block directory in the working directory", () => {
  const before = process.cwd()
  let said = ''

  beforeEach(async () => {
    const manifest = { name: 'spy', version: '1.0', platform: 'python-wasm' }
    const dir = await folder({
      'hello/manifest.json': manifest,
      'hello/app/main.py': '',
      'lines/manifest.json': { ...manifest, type: 'partitioner' },
      'lines/app/main.py': '',
      'a.txt': 'secret\n'
    })
    for (const name of ['hello', 'lines']) await chown(join(dir, name), OTHER_UID, OTHER_UID)
    process.chdir(dir)
    said = ''
    captureStream('stdout', text => (said += text))
    captureStream('stderr', text => (said += text))
  })
  afterEach(() => {
    process.chdir(before)
    vi.restoreAllMocks()
  })

  it('does not shadow a pushed app', async () => {
    expect(await blockOrTag(TERMINAL, 'hello', 'app')).toBe('hello')
    expect(said).toContain('./hello')
  })

  it('does not shadow a built-in engine', async () => {
    await runCommand(['node', 'nightshift', 'engine', 'test', 'lines', '--input', 'a.txt', '--param', 'count=1'])
    expect(said).toContain('lines makes 1 chunk')
  })

  it('is used if given as a path, or if that user owns the working directory', async () => {
    expect(await blockOrTag(TERMINAL, './hello', 'app')).toMatchObject({ dir: './hello' })
    await chown('.', OTHER_UID, OTHER_UID)
    expect(await blockOrTag(TERMINAL, 'hello', 'app')).toMatchObject({ dir: 'hello' })
  })
})
