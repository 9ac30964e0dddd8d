import { tryLstat } from '../../fs/entries.ts'
import { backupName, withSuffix } from '../../fs/operations.ts'
import { isInRepositoryMetadata } from '../../fs/repository.ts'
import type { Author, CommitContext } from './changes.ts'

/** Chooses the names of one transaction's backups. */
export class BackupNames {
  /** the paths that the command writes itself */
  readonly reserved = new Set<string>()
  readonly #context: CommitContext
  readonly #author: Author
  readonly #claimed: Set<string>

  /** @param claimed the transaction's paths, to which each chosen name is added */
  constructor(context: CommitContext, author: Author, claimed: Set<string>) {
    this.#context = context
    this.#author = author
    this.#claimed = claimed
  }

  /** Also tells the user. A repository gets no backup in its metadata, where `main.old` would be a branch. */
  async of(path: string, notice?: 'unseen' | 'keptEdit'): Promise<string | undefined> {
    if (this.#author.origin === 'own' && notice !== 'unseen' && isInRepositoryMetadata(path)) return undefined
    const { sync, notices, overwrite, list } = this.#context
    const name = (): string => backupName(path, candidate => this.#isTaken(candidate))
    await sync(name())
    const backup = name()
    this.#claimed.add(backup)
    notices.file(notice ?? (overwrite ? 'keptForRetry' : 'backedUp'), list.root.display(path))
    return backup
  }

  /** The backup of what another command has written has that command's number, unless that name is taken. */
  async ofVersion(path: string, writer: number): Promise<string | undefined> {
    const backup = withSuffix(path, `.old-${writer}`)
    await this.#context.sync(backup)
    if (tryLstat(backup) !== undefined || this.#isTaken(backup)) return await this.of(path)
    this.#claimed.add(backup)
    return backup
  }

  /** Where a backup is while the job runs. */
  hidden(backup: string | undefined): string | undefined {
    return backup && (this.#context.backups?.pathOf(backup) ?? backup)
  }

  #isTaken(backup: string): boolean {
    if (this.#claimed.has(backup) || this.reserved.has(backup)) return true
    return tryLstat(this.hidden(backup) ?? backup) !== undefined
  }
}
