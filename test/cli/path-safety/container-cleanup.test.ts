import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { openBlockSandbox } from '../../../src/sdk/local/block-sandbox.ts'
import { detectIsolation } from '../../../src/runtime/sandbox/isolation.ts'
import { folder } from '../../support/folder.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

// Deeper than PATH_MAX, to detect path-based removal, which would follow a running container's symlinks.
const DEEP = `${'x'.repeat(200)}/`.repeat(25)

it.runIf((await detectIsolation()) === 'namespaces')(
  'cleans up after a container app test without path-based removal',
  async () => {
    const tmp = await folder()
    // The work directory exists during the image request, and is removed after the 404.
    const registry = createServer((_, answer) => {
      execFileSync('mkdir', ['-p', DEEP], { cwd: join(tmp, readdirSync(tmp)[0] ?? '', 'containers', 'results') })
      answer.writeHead(404).end()
    }).listen(0, '127.0.0.1')
    await once(registry, 'listening')
    onTestFinished(() => {
      vi.unstubAllEnvs()
      registry.close()
    })
    const container = `127.0.0.1:${(registry.address() as AddressInfo).port}/app:1`
    const manifest = { name: 'a', version: '1.0', type: 'app', platform: 'docker', platform_config: { container } }
    const app = await readBlock(await folder({ 'manifest.json': manifest, 'app/main.sh': '' }))
    // without a usable cache, the test gets a temporary directory
    vi.stubEnv('NIGHTSHIFT_CACHE', join(await folder({ file: '' }), 'file'))
    vi.stubEnv('TMPDIR', tmp)
    const options = { allowWasm: false, timeoutS: 1, memoryMiB: 64, allowProcessIsolation: false }
    await expect(openBlockSandbox(TERMINAL, app, options)).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
    expect(readdirSync(tmp)).toEqual([])
  }
)
