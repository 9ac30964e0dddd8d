import { createHash, type Hash, randomUUID } from 'node:crypto'
import { posix } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { pack } from 'tar-stream'
import { manifestFile, type PackedFile, wholeFile } from '../images/archive.ts'
import { EngineWays } from '../images/engine-ways.ts'
import { withoutDevices } from '../images/layers.ts'
import type { Image } from '../../model/machine.ts'
import { MOUNT_POINTS, NETWORK_FILES, settingsOf, USER_FILES } from './image-setup.ts'
import type { ImageContent } from './image-store.ts'

/**
 * What an engine gets of an image: as much as a container has of it where no engine starts it. Engines believe images.
 * They make their devices, by which an app reaches the console of the machine or has the engine read a disk, and Podman
 * fills variables without a value from its own environment.
 * @param architecture of the engine: Docker leaves an image for another packed until a container is made of it
 * @param layers gets the hashes of the layers as they are sent
 * @param beforeEnd awaited when all has come from the sender, and the engine cannot load it yet
 */
export async function* engineArchive(
  image: Image,
  { name, architecture }: { readonly name: string; readonly architecture: string },
  content: ImageContent,
  layers: string[],
  beforeEnd: () => Promise<void>
): AsyncGenerator<PackedFile> {
  const files: string[] = []
  const sbinLinks = new Map<string, string>()
  const ways = new EngineWays(content.keep)
  // one that is named twice comes twice: an engine unpacks it twice, and who counts what comes must see that
  for (const [i, part] of image.layers.entries()) {
    let tarBytes = 0
    const data = content.layer(part, i, {
      onEntry: ways.layer(),
      onRead: ({ bytes, names }) => {
        if (names.hasDevices) tarBytes = bytes
        for (const [name, to] of names.sbinLinks) sbinLinks.set(name, to)
      }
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
  await beforeEnd()
  const top = await topLayer(settingsOf(content.config).volumes, sbinOf(sbinLinks))
  yield wholeFile('top.tar', top)
  layers.push(`sha256:${createHash('sha256').update(top).digest('hex')}`)
  yield wholeFile('config.json', configOf(image, architecture, content.config, layers))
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
const WRITABLE: readonly string[] = ['tmp', 'cache/user', 'var/tmp']
/**
 * Nothing of an image stays in these, nor in writable ones. What is mounted there has names that depend on the task or
 * the engine, and Podman copies all that a folder in memory covers.
 */
const EMPTIED = ['extra', 'run', 'cache/shared']

/** The real folder for `/sbin`, where Docker mounts the first process. Only the links of usual systems stay. */
function sbinOf(links: ReadonlyMap<string, string>): string {
  const follow = (path: string): string => {
    const to = links.get(path) ?? ''
    return to === '' ? path : posix.resolve('/', path, '..', to).slice(1)
  }
  const found = follow(follow('sbin'))
  return ['usr/sbin', 'usr/bin'].includes(found) ? found : 'sbin'
}

/**
 * Covers what an engine reads or mounts on. A link there could bring a pipe of the app into its way, or have it make
 * folders among the results, which only root can remove. To follow long ones can take it hours, and nothing can end a
 * container before it has started.
 */
async function topLayer(volumes: readonly string[], sbinFolder: string): Promise<Buffer> {
  const tar = pack()
  const mtime = new Date(0)
  const writable = [...WRITABLE, ...volumes].map(path => path.split('/').filter(Boolean).join('/'))
  const folders = ['etc', ...EMPTIED, ...MOUNT_POINTS, ...writable].flatMap(withParents)
  const sbin = folders.includes('sbin') ? 'sbin' : sbinFolder
  for (const path of new Set([...folders, ...withParents(sbin)])) {
    tar.entry({ name: `${path}/`, type: 'directory', mode: writable.includes(path) ? 0o1777 : 0o755, mtime })
    if ([...EMPTIED, ...writable].includes(path)) tar.entry({ name: `${path}/.wh..wh..opq`, mtime }, '')
  }
  if (sbin !== 'sbin') tar.entry({ name: 'sbin', type: 'symlink', linkname: sbin, mtime })
  tar.entry({ name: `${sbin}/docker-init`, mtime }, '')
  for (const [name, text] of Object.entries({ ...NETWORK_FILES, ...USER_FILES }))
    tar.entry({ name, mode: 0o644, mtime }, text)
  tar.finalize()
  return await buffer(tar)
}

function withParents(path: string): readonly string[] {
  const names = path.split('/').filter(Boolean)
  return names.map((_, i) => names.slice(0, i + 1).join('/'))
}

/** The same each time, or an image that comes twice at once would stay in the engine without a name. */
function configOf(image: Image, architecture: string, config: Uint8Array, diffIds: readonly string[]): Buffer {
  const { env, volumes } = settingsOf(config)
  return Buffer.from(
    JSON.stringify({
      architecture,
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
