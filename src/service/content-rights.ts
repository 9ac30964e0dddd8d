import type { ContentAccess } from '../coordinator/access/content.ts'
import { includesHash } from '../coordinator/io/content/user-content.ts'
import type { Block } from '../model/block.ts'
import type { BlobRef } from '../model/services.ts'
import type { User } from './records.ts'

/**
 * Access control for content. Knowing a hash is not enough, since an app can leak input hashes to its author. Members
 * may access their uploads and the files of their jobs and of visible blocks. Anything else must appear not to exist.
 */
export class ContentRights {
  readonly #content: Pick<ContentAccess, 'isOf'>
  readonly #blocksOf: (user: User) => Promise<readonly { readonly block: Block }[]>

  /** @param blocksOf returns the blocks visible to a user */
  constructor(
    content: Pick<ContentAccess, 'isOf'>,
    blocksOf: (user: User) => Promise<readonly { readonly block: Block }[]>
  ) {
    this.#content = content
    this.#blocksOf = blocksOf
  }

  async has(user: User, sha256: string): Promise<boolean> {
    return (await this.firstInaccessible(user, [{ sha256 }])) === undefined
  }

  /** The first of these files that the user may not access. */
  async firstInaccessible<T extends Pick<BlobRef, 'sha256'>>(user: User, files: readonly T[]): Promise<T | undefined> {
    if (user.role === 'admin') return undefined
    let blocks: readonly { readonly block: Block }[] | undefined
    for (const file of files) {
      if (await this.#content.isOf(user.id, file.sha256)) continue
      blocks ??= await this.#blocksOf(user)
      if (!blocks.some(({ block }) => includesHash(block.files, file.sha256))) return file
    }
    return undefined
  }
}
