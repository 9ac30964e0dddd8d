import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { ContainerExecutor, NO_ENGINE } from '../../../src/runtime/containers/container-executor.ts'
import { detectIsolation } from '../../../src/runtime/sandbox/isolation.ts'
import { imageBytes } from '../../../src/model/machine.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { makeImage, tar } from '../../containers/support/image.ts'
import { scratch } from '../support/tasks.ts'

it.runIf((await detectIsolation()) === 'namespaces')(
  'counts registry traffic, including repeated failed pulls',
  async () => {
    const layer = await tar([{ name: 'large', content: randomBytes(1024 ** 2) }])
    // The mismatch is detected only after the full download.
    const { image, parts } = makeImage([layer], { diffIds: [`sha256:${'0'.repeat(64)}`] })
    const server = createServer(({ url = '' }, answer) => answer.end(parts.get(url.slice(-64)))).listen(0, '127.0.0.1')
    await once(server, 'listening')
    const registry = `127.0.0.1:${(server.address() as AddressInfo).port}`
    const executor = new ContainerExecutor({
      socket: NO_ENGINE,
      node: 'traffic',
      scratchDir: scratch(),
      slots: 1,
      coresPerSlot: 1,
      rules: { ...DEFAULT_IMAGE_RULES, registries: [registry] }
    })
    onTestFinished(async () => {
      server.close().closeAllConnections()
      await executor.close()
    })
    await executor.selfTest(deadline(60_000))
    const named = { ...image, reference: `${registry}/large:1`, registry: true }
    for (let n = 0; n < 3; n++) {
      const fetched = await executor.fetchImage(named, 'stranger', { signal: deadline(60_000) })
      expect(fetched).toMatchObject({ message: expect.stringContaining('does not match its config') })
    }
    expect(executor.trafficBytes).toBe(3 * imageBytes(image))
  }
)
