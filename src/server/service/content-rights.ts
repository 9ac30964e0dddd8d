import type { ContentAccess } from '../../coordinator/access/content.ts'
import { isAmong } from '../../coordinator/io/content/user-content.ts'
import type { Block } from '../../model/block.ts'
import type { BlobRef } from '../../model/services.ts'
import type { User } from './records.ts'

/**
 * A hash gives no right to content: an app can tell its author the hashes of what others give it. A member has what
 * they sent, and what their jobs and the blocks that they see name. All else must answer as if it were not here.
 */
export class ContentRights {
  readonly #content: Pick<ContentAccess, 'isOf'>
  readonly #blocksOf: (user: User) => Promise<readonly { readonly block: Block }[]>

  /** @param blocksOf those that a user sees */
  constructor(
    content: Pick<ContentAccess, 'isOf'>,
    blocksOf: (user: User) => Promise<readonly { readonly block: Block }[]>
  ) {
    this.#content = content
    this.#blocksOf = blocksOf
  }

  async has(user: User, sha256: string): Promise<boolean> {
    return (await this.firstLacking(user, [{ sha256 }])) === undefined
  }

  /** The first of these files that is not the user's to name. */
  async firstLacking<T extends Pick<BlobRef, 'sha256'>>(user: User, files: readonly T[]): Promise<T | undefined> {
    if (user.role === 'admin') return undefined
    let blocks: readonly { readonly block: Block }[] | undefined
    for (const file of files) {
      if (await this.#content.isOf(user.id, file.sha256)) continue
      blocks ??= await this.#blocksOf(user)
      if (!blocks.some(({ block }) => isAmong(block.files, file.sha256))) return file
    }
    return undefined
  }
}
