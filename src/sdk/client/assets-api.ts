import type { AssetView } from '../../model/asset.ts'
import type { AssetPushOptions } from '../assets/push-asset.ts'
import { UNATTENDED } from '../frontend.ts'
import type { ApiClient } from './api-client.ts'

/** The user's assets: named, read-only file trees that apps find in `ASSETS_DIR`. */
export class Assets {
  readonly #client: ApiClient

  constructor(client: ApiClient) {
    this.#client = client
  }

  /**
   * Gives a name to a new version. Only the pieces that the coordinator lacks are sent.
   * @param source a file, a directory, `hf:OWNER/NAME`, an HTTPS URL, or a bucket such as `s3://bucket/model/`
   */
  async push(name: string, source: string, options: AssetPushOptions = {}): Promise<AssetView> {
    const { pushAsset } = await import('../assets/push-asset.ts')
    return await pushAsset(UNATTENDED, this.#client, name, source, options)
  }

  /** All versions, oldest first. */
  async list(): Promise<readonly AssetView[]> {
    return (await this.#client.get<{ readonly assets: readonly AssetView[] }>('/v1/dev/assets')).assets
  }

  /** Removes all versions of a name, or the one that `NAME@VERSION` or `sha256:VERSION` means. */
  async remove(name: string): Promise<void> {
    await this.#client.delete(`/v1/dev/assets/${encodeURIComponent(name)}`)
  }
}
