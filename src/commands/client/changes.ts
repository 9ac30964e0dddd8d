// What a command has changed, who it is, and what a commit of its changes works with.
import type { FileIdentity } from '../../model/command.ts'
import type { HiddenBackups } from './hidden-backups.ts'
import type { Journal } from './journal.ts'
import type { Notices } from './notices.ts'
import type { PlacedFiles } from './placed-files.ts'
import type { TaskList } from './tasks.ts'
import type { CommandOutput } from './types.ts'

export interface Content extends CommandOutput {
  /** a file with exactly this content that may be moved away */
  readonly movable?: string | undefined
}

export interface ChangeAttributes extends FileIdentity {
  readonly mode?: number | undefined
  readonly modifiedMs?: number | undefined
}

/** One step of a change set; `path` is absolute or relative to the working directory. */
export type Change = { readonly path: string } & ChangeAttributes &
  (
    | { readonly kind: 'file'; readonly content: Content; readonly isExecutable?: boolean }
    | { readonly kind: 'append'; readonly content: Content; readonly baseSize: number }
    | { readonly kind: 'symlink' | 'link'; readonly target: string }
    | { readonly kind: 'attributes' | 'directory' | 'fifo' | 'remove' }
  )

/** What commands do with a file that several of them change. With `read`, each has seen the version that it changes. */
export type PathUse = 'appended' | 'overwritten' | 'read'

export interface CommitContext {
  readonly list: TaskList
  readonly journal: Journal
  readonly placed: PlacedFiles
  /** undefined if commands do not see the directory */
  readonly backups: HiddenBackups | undefined
  readonly notices: Notices
  readonly overwrite: boolean
  readonly isInPlace: boolean
  /** each command saw what the ones before it did */
  readonly isSequential: boolean
  /** the key of the command that created each path in an earlier run: writing it again is no edit */
  readonly creators: ReadonlyMap<string, string>
  /** the command that wrote each path */
  readonly writers: Map<string, number>
  /** as far as `ConflictResolver` has found out */
  readonly uses: Map<string, PathUse>
  /** applies transactions that are prepared but not committed, if one of them concerns this path */
  readonly sync: (path: string) => Promise<void>
}

export interface Author {
  readonly key: string
  readonly seq: number
  /** `isolated` and `untrusted` commands did not see the user's files */
  readonly origin: 'own' | 'isolated' | 'untrusted'
  readonly hasFailed: boolean
  /** for a command on another machine: whether it was sent a file */
  readonly wasSent?: ((path: string) => boolean) | undefined
  readonly hasActedOutside?: boolean | undefined
  /** see `DeferredWrite` */
  readonly rank?: number | undefined
  /** the file of its deferred write has been changed since */
  readonly isOvertaken?: boolean
  /** these are deferred writes that are now being applied */
  readonly isSettling?: boolean
}
