import { createHash, type Hash } from 'node:crypto'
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
 */
export async function* engineArchive(image: Image, name: string, content: ImageContent): AsyncGenerator<PackedFile> {
  const layers: { readonly file: string; readonly diffId: string }[] = []
  // one that is named twice comes twice: an engine unpacks it twice, and who counts what comes must see that
  for (const [i, part] of image.layers.entries()) {
    let tarBytes = 0
    const data = content.layer(part, i, bytes => {
      tarBytes = bytes
    })
    yield { name: `${i}.tar`, size: part.size, data }
    if (tarBytes === 0) layers.push({ file: `${i}.tar`, diffId: content.diffIds[i] ?? '' })
    else {
      // few layers have devices, so these are read again: the engine uses only what the manifest names
      const [file, hash] = [`${i}.plain.tar`, createHash('sha256')]
      yield { name: file, size: tarBytes, data: hashed(withoutDevices(content.layer(part, i)), hash) }
      layers.push({ file, diffId: `sha256:${hash.digest('hex')}` })
    }
  }
  const top = await topLayer()
  yield wholeFile('top.tar', top)
  layers.push({ file: 'top.tar', diffId: `sha256:${createHash('sha256').update(top).digest('hex')}` })
  const config = configOf(
    image,
    content.config,
    layers.map(({ diffId }) => diffId)
  )
  yield wholeFile('config.json', config)
  yield manifestFile(
    name,
    'config.json',
    layers.map(({ file }) => file)
  )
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
