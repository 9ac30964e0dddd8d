// An archive must run in any engine, so it has an image's models as a layer, in place of the symlink to their asset.
import { hash } from 'node:crypto'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { pack } from 'tar-stream'
import { sha256Of } from '../../fs/file-hash.ts'
import { fileBytes } from '../../fs/read-file.ts'
import type { Image } from '../../model/machine.ts'
import { type ArchiveSource, packArchive } from './archive.ts'

/** The directory of an image that has each model under OWNER/NAME. */
export const MODELS_DIR = 'models'

export interface ModelFile {
  /** below that directory */
  readonly path: string
  readonly size: number
  readonly hostPath: string
  /** equal for files of equal content; default: `hostPath` */
  readonly id?: string
}

export async function* archiveWithModels(
  image: Image,
  name: string,
  source: ArchiveSource,
  models: readonly ModelFile[] | undefined
): AsyncGenerator<Uint8Array> {
  const archiveOf = (...args: Parameters<typeof packArchive>) =>
    packArchive(...args).stream as AsyncIterable<Uint8Array>
  if (models === undefined) {
    yield* archiveOf(image, name, source)
    return
  }
  // the archive states the layer's hash and size before its bytes
  let size = 0
  const counted = async function* (): AsyncGenerator<Uint8Array> {
    for await (const bytes of modelsLayer(models)) {
      size += bytes.length
      yield bytes
    }
  }
  const sha256 = await sha256Of(counted(), source.signal)
  const settings = JSON.parse(Buffer.from(source.config).toString()) as { rootfs: { diff_ids: string[] } }
  settings.rootfs.diff_ids.push(`sha256:${sha256}`)
  const config = Buffer.from(JSON.stringify(settings))
  const whole = {
    ...image,
    config: { sha256: hash('sha256', config), size: config.length },
    layers: [...image.layers, { sha256, size }]
  }
  yield* archiveOf(whole, name, {
    config,
    signal: source.signal,
    layer: async (part, index) => (index < image.layers.length ? await source.layer(part, index) : modelsLayer(models))
  })
}

function modelsLayer(models: readonly ModelFile[]): AsyncIterable<Uint8Array> {
  const tar = pack()
  const mtime = new Date(0)
  const fill = async (): Promise<void> => {
    const dirs = new Set<string>()
    const firstNames = new Map<string, string>()
    for (const { path, size, hostPath, id = hostPath } of models) {
      const names = [MODELS_DIR, ...path.split('/')]
      for (let depth = 1; depth < names.length; depth++) {
        const dir = `${names.slice(0, depth).join('/')}/`
        if (!dirs.has(dir)) tar.entry({ name: dir, type: 'directory', mode: 0o755, mtime })
        dirs.add(dir)
      }
      const name = names.join('/')
      const linkname = firstNames.getOrInsert(id, name)
      if (linkname !== name) tar.entry({ name, type: 'link', linkname, mode: 0o755, mtime })
      else await pipeline(Readable.from(fileBytes(hostPath)), tar.entry({ name, size, mode: 0o755, mtime }))
    }
    tar.finalize()
  }
  fill().catch((error: unknown) => tar.destroy(error as Error))
  return tar as AsyncIterable<Uint8Array>
}
