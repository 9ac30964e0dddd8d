import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { DirectoryImageStore } from '../../../src/runtime/containers/directory-image-store.ts'
import { TaskImages } from '../../../src/runtime/containers/task-images.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { makeImage, sha256, tar } from '../../containers/support/image.ts'
import { scratch } from '../support/tasks.ts'

/** An image with its manifest. */
async function published(content: string) {
  const made = makeImage([await tar([{ name: 'mark', content }])])
  const [config, ...layers] = [made.image.config, ...made.image.layers].map(({ sha256, size }) => ({
    digest: `sha256:${sha256}`,
    size
  }))
  const manifest = Buffer.from(JSON.stringify({ config, layers }))
  return { ...made, manifest, digest: `sha256:${sha256(manifest)}` }
}

const [stable, other] = [await published('stable'), await published('other')]

it.each([
  ['app:stable', stable, true],
  ['app:stable', other, false],
  ['app:st*', other, false],
  [`*:${other.digest.charAt('sha256:'.length)}*`, other, false],
  ['app', other, true],
  ['app:*', other, true],
  [`app:stable@${other.digest}`, other, true]
])('a digest after the tag cannot bypass the allowlist entry %s (%#)', async (pattern, sent, isTaken) => {
  const server = createServer(({ url = '' }, answer) =>
    answer.end((url.endsWith(other.digest) ? other : stable).manifest)
  ).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const registry = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const dir = scratch()
  const images = await TaskImages.open({
    store: await DirectoryImageStore.open(dir),
    rules: { ...DEFAULT_IMAGE_RULES, registries: [registry] },
    names: () => ({ allow: [`${registry}/${pattern}`], deny: [] }),
    dir,
    log: () => undefined
  })
  onTestFinished(() => {
    server.close().closeAllConnections()
    images.close()
  })
  const image = { ...sent.image, reference: `${registry}/app:stable@${sent.digest}` }
  const ready = images.acquire(image, sent.imagePart, deadline(60_000))
  await (isTaken ? ready : expect(ready).rejects.toThrow(/has another image under the name|is not on/))
})
