import { createHash } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { pack } from 'tar-stream'
import { manifestFile, type PackedFile, wholeFile } from '../images/archive.ts'
import type { Image } from '../../model/machine.ts'
import { type ContainerUser, IMAGE_LAYOUT, MOUNT_POINTS, NETWORK_FILES, userFiles } from './image-setup.ts'
import type { ImageContent, ImageSetup } from './image-store.ts'

export interface EngineLayer extends Omit<PackedFile, 'name'> {
  readonly diffId: string
}

/** The label that holds an image's `ImageSetup` as JSON, without its variables. */
export const SETUP_LABEL = `nightshift.setup.${IMAGE_LAYOUT}`

/**
 * Builds an archive for `docker load`. The config is reduced to valid variables and a label, because Podman fills a
 * valueless variable from its own environment.
 * @param architecture the engine's; Docker defers unpacking a foreign image until a container is created
 */
export async function* engineArchive(
  image: Image,
  { name, architecture }: { readonly name: string; readonly architecture: string },
  setup: ImageSetup,
  layers: AsyncIterable<EngineLayer>
): AsyncGenerator<PackedFile> {
  const diffIds: string[] = []
  for await (const { size, data, diffId } of layers) {
    yield { name: `${diffIds.length}.tar`, size, data }
    diffIds.push(diffId)
  }
  yield wholeFile('config.json', configOf(image, architecture, setup, diffIds))
  yield manifestFile(name, 'config.json', diffIds.length)
}

/** A trusted image's unmodified layers, which the engine can share between images, followed by the top layer. */
export async function* originalLayers(image: Image, content: ImageContent): AsyncGenerator<EngineLayer> {
  for (const [i, part] of image.layers.entries())
    yield { size: part.size, data: content.layer(part, i), diffId: content.diffIds[i] ?? '' }
  const top = await topLayer()
  yield { size: top.length, data: [top], diffId: `sha256:${createHash('sha256').update(top).digest('hex')}` }
}

/** A tmpfs inherits the mode of the directory it covers. */
const WRITABLE: readonly string[] = ['tmp', 'cache/user', 'var/tmp']
/**
 * Emptied, like the writable directories: mount points in them vary by task or engine, and Podman copies up everything
 * that a tmpfs covers.
 */
const EMPTIED = ['extra', 'run', 'cache/shared']

interface TopLayerOptions {
  /** empty ones */
  readonly volumes?: readonly string[]
  /** the directory that /sbin is to resolve to; by default /sbin is unchanged */
  readonly sbinDirectory?: string
  readonly user?: ContainerUser
}

/**
 * A layer that overrides the paths an engine reads or mounts on. A symlink there could point the engine at the app's
 * FIFO or make it create root-owned directories among the results. Long symlink chains can take hours to resolve, and
 * a container cannot be killed before it starts.
 */
export async function topLayer({ volumes = [], sbinDirectory, user }: TopLayerOptions = {}): Promise<Buffer> {
  const tar = pack()
  const mtime = new Date(0)
  const writable = [...WRITABLE, ...volumes].map(path => path.split('/').filter(Boolean).join('/'))
  const dirs = ['etc', ...EMPTIED, ...MOUNT_POINTS, ...writable].flatMap(withParents)
  const sbin = dirs.includes('sbin') ? 'sbin' : sbinDirectory
  for (const path of new Set([...dirs, ...withParents(sbin ?? '')])) {
    tar.entry({ name: `${path}/`, type: 'directory', mode: writable.includes(path) ? 0o1777 : 0o755, mtime })
    if ([...EMPTIED, ...writable].includes(path)) tar.entry({ name: `${path}/.wh..wh..opq`, mtime }, '')
  }
  if (sbin !== undefined && sbin !== 'sbin') tar.entry({ name: 'sbin', type: 'symlink', linkname: sbin, mtime })
  if (sbin !== undefined) tar.entry({ name: `${sbin}/docker-init`, mtime }, '')
  for (const [name, text] of Object.entries({ ...NETWORK_FILES, ...userFiles(user) }))
    tar.entry({ name, mode: 0o644, mtime }, text)
  tar.finalize()
  return await buffer(tar)
}

function withParents(path: string): readonly string[] {
  const names = path.split('/').filter(Boolean)
  return names.map((_, i) => names.slice(0, i + 1).join('/'))
}

/** Must be deterministic, or concurrent loads of one image would leave a dangling image in the engine. */
function configOf(
  image: Image,
  architecture: string,
  { env = {}, ...setup }: ImageSetup,
  diffIds: readonly string[]
): Buffer {
  return Buffer.from(
    JSON.stringify({
      architecture,
      os: 'linux',
      // keeps the ids of different images distinct
      comment: image.config.sha256,
      config: {
        Env: Object.entries(env).map(([name, value]) => `${name}=${value}`),
        Labels: { [SETUP_LABEL]: JSON.stringify(setup) }
      },
      rootfs: { type: 'layers', diff_ids: diffIds },
      history: diffIds.map(() => ({}))
    })
  )
}
