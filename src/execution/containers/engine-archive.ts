import { createHash, type Hash, randomUUID } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { pack } from 'tar-stream'
import { manifestFile, type PackedFile, wholeFile } from '../../images/archive.ts'
import { withoutDevices } from '../../images/layers.ts'
import { parseConfig } from '../../images/manifests.ts'
import type { Image } from '../../model/machine.ts'
import { MOUNT_POINTS, settingsOf, USER_FILES } from './image-setup.ts'
import type { ImageContent } from './task-images.ts'

/**
 * What an engine gets of an image: as much as a container has of it where no engine starts it. Engines believe images.
 * They make their devices, by which an app reaches the console of the machine or has the engine read a disk, and Podman
 * fills variables without a value from its own environment.
 * @param layers gets the hashes of the layers as they are sent
 */
export async function* engineArchive(
  image: Image,
  name: string,
  content: ImageContent,
  layers: string[]
): AsyncGenerator<PackedFile> {
  const files: string[] = []
  // one that is named twice comes twice: an engine unpacks it twice, and who counts what comes must see that
  for (const [i, part] of image.layers.entries()) {
    let tarBytes = 0
    const data = content.layer(part, i, bytes => {
      tarBytes = bytes
    })
    yield { name: `${i}.tar`, size: part.size, data }
    if (tarBytes === 0) {
      files.push(`${i}.tar`)
      layers.push(content.diffIds[i] ?? '')
      continue
    }
    // few layers have devices, so these are read again: the engine uses only what the manifest names
    const hash = createHash('sha256')
    yield { name: `${i}.plain.tar`, size: tarBytes, data: hashed(withoutDevices(content.layer(part, i)), hash) }
    files.push(`${i}.plain.tar`)
    layers.push(`sha256:${hash.digest('hex')}`)
  }
  const top = await topLayer()
  yield wholeFile('top.tar', top)
  layers.push(`sha256:${createHash('sha256').update(top).digest('hex')}`)
  yield wholeFile('config.json', configOf(image, content.config, layers))
  yield manifestFile(name, 'config.json', [...files, 'top.tar'])
}

/** An image that an engine loads only if it has all these layers already. */
export function archiveOfKnown(name: string, architecture: string, layers: readonly string[]): readonly PackedFile[] {
  // no task must know its id, as nothing covers these layers
  const config = { architecture, os: 'linux', comment: randomUUID(), rootfs: { type: 'layers', diff_ids: layers } }
  const files = layers.map((_, i) => `${i}.tar`)
  return [
    ...files.map(file => wholeFile(file, Buffer.from('no layer'))),
    wholeFile('config.json', Buffer.from(JSON.stringify(config))),
    manifestFile(name, 'config.json', files)
  ]
}

async function* hashed(data: AsyncIterable<Uint8Array>, hash: Hash): AsyncGenerator<Uint8Array> {
  for await (const bytes of data) {
    hash.update(bytes)
    yield bytes
  }
}

/** A folder in memory gets the rights of the one that it covers. */
const WRITABLE: readonly string[] = ['tmp', 'cache/user']

/** Covers what an engine reads or mounts on: a link there could bring a pipe of the app into its way. */
async function topLayer(): Promise<Buffer> {
  const tar = pack()
  const mtime = new Date(0)
  for (const path of ['cache', 'etc', ...MOUNT_POINTS])
    tar.entry({ name: `${path}/`, type: 'directory', mode: WRITABLE.includes(path) ? 0o1777 : 0o755, mtime })
  for (const [name, text] of Object.entries(USER_FILES)) tar.entry({ name, mode: 0o644, mtime }, text)
  tar.finalize()
  return await buffer(tar)
}

/** The same each time, or an image that comes twice at once would stay in the engine without a name. */
function configOf(image: Image, config: Uint8Array, diffIds: readonly string[]): Buffer {
  const { env, volumes } = settingsOf(config)
  return Buffer.from(
    JSON.stringify({
      architecture: parseConfig(config, image.reference).architecture,
      os: 'linux',
      // no two images become one
      comment: image.config.sha256,
      config: {
        Env: Object.entries(env).map(([name, value]) => `${name}=${value}`),
        Volumes: Object.fromEntries(volumes.map(path => [path, {}]))
      },
      rootfs: { type: 'layers', diff_ids: diffIds },
      history: diffIds.map(() => ({}))
    })
  )
}
