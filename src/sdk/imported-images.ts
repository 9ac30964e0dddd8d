import type { ApiClient } from './client/api-client.ts'
import { findCoordinator } from './client/connect.ts'
import { formatReference, parseReference } from '../runtime/images/references.ts'
import type { Manifest } from '../model/block.ts'
import { asNightshiftError, NightshiftError } from '../model/errors.ts'
import { deadline } from '../util/deadline.ts'
import type { Frontend } from './frontend.ts'

export interface ImageArchive {
  /** hex digest of its config */
  readonly id: string
  /** the version of the asset that has its recipe's models */
  readonly models?: string | undefined
  readonly open: () => Promise<AsyncIterable<Uint8Array> | undefined>
}

/** Finds the archive of a block's image. Undefined leaves the image to the local container engine or its registry. */
export type ImageArchiveSource = (manifest: Manifest) => Promise<ImageArchive | undefined>

const LIST_TIMEOUT_MS = 10_000

/**
 * The images that only a coordinator has. Its jobs prefer them to a registry's, so a local test must too.
 * The source throws NS_E_FORBIDDEN unless the user is an administrator.
 */
export function importedImages(client: ApiClient): ImageArchiveSource {
  return async ({ platform_config: { container = '', network = 'none' } }) => {
    const name = formatReference(parseReference(container))
    const { images } = await client
      .within(deadline(LIST_TIMEOUT_MS))
      .get<{ readonly images: readonly Readonly<Record<'name' | 'id' | 'origin', string> & { models?: string }>[] }>(
        '/v1/dev/images'
      )
    const { origin, id = '', models } = images.find(image => image.name === name) ?? {}
    // A local coordinator shares this machine's container engine, whose copy may be newer.
    if (origin !== 'import' && !(origin === 'engine' && client.isElsewhere)) return undefined
    if (client.isElsewhere && network !== 'none')
      throw new NightshiftError('NS_E_ISOLATION', `an image from ${client.url} may not use this machine's network`, {
        remedy: 'test the app with "nightshift job run"'
      })
    const open = async (): Promise<AsyncIterable<Uint8Array>> =>
      await client.stream(`/v1/dev/images/archive?name=${encodeURIComponent(name)}&bare=true`)
    return { id: id.slice('sha256:'.length), models, open }
  }
}

/** `importedImages` for commands that also work without a coordinator. */
export function importedImagesIfAvailable(dataDir: string | undefined, frontend: Frontend): ImageArchiveSource {
  const warn = (error: unknown): undefined => {
    const { code, message } = asNightshiftError(error)
    if (code !== 'NS_E_NO_COORDINATOR')
      frontend.warn(`warning: the coordinator's image is unavailable, so jobs may run on another one: ${message}`)
  }
  return async manifest => {
    const archive = await findCoordinator(dataDir)
      .then(async client => await importedImages(client)(manifest))
      .catch(warn)
    return archive && { ...archive, open: async () => await archive.open().catch(warn) }
  }
}
