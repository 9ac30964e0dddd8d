import type { CallerRoot } from './caller/root.ts'
import type { ChangeSet } from './change-set.ts'
import type { Launcher, LauncherOptions } from './launcher.ts'
import type { SourcedEntry, StagingArea } from './staging-area.ts'
import type { FoundFile } from '../shared/tree.ts'

/** A view that is older is renewed before the next command, which so sees what was written before it started. */
export const MAX_VIEW_AGE_MS = 1000

/** A job's access to the caller's file system, on another machine. */
export interface CallerAccess {
  readonly root: CallerRoot
  /** commands run as the caller's user, so that its entry in /etc/passwd fits */
  readonly uid: number
  readonly gid: number
  /** Aborts the commands that have not connected. After the others, this machine leaves the job. */
  readonly giveUp: (why: string) => void
}

/** The directories of a job on one machine, as real paths. Everything else is read-only. */
export interface ViewLayout extends LauncherOptions {
  readonly cwd: string
  /** changes here are recorded; none contains another */
  readonly recorded: readonly string[]
  /** scratch space. Changes here are recorded where an overlay can be mounted, and else take effect at once */
  readonly temporary: readonly string[]
  /** changes here take effect at once */
  readonly caches: readonly string[]
  /** keys and state of nodes */
  readonly hidden: readonly string[]
  /** on another machine: directories of named files outside the recorded ones */
  readonly imported: readonly string[]
  /** on another machine: what stands in for the recorded directories */
  readonly snapshot: StagingArea | undefined
  /** on another machine: what takes the place of its own file system, and of a snapshot */
  readonly caller?: CallerAccess | undefined
  /** directories that are also shown read-only at another path */
  readonly mounts?: ReadonlyMap<string, string>
  /** the same, but writable */
  readonly writableMounts?: ReadonlyMap<string, string> | undefined
  readonly network: boolean
  /** this is another machine, and commands mean the caller's `localhost` */
  readonly lacksLocalhost?: boolean
  /** sockets that stay reachable through an overlay */
  readonly sockets?: readonly string[]
  /** each command must see what the client has committed before it starts */
  readonly seesCommits: boolean
}

export interface CommandInputs {
  /** as the client named them */
  readonly paths: readonly string[]
  /** on another machine: what was fetched for them */
  readonly entries: readonly SourcedEntry[]
  /** see `CallerRoot` */
  readonly epoch?: number | undefined
  /** see `Assignment` */
  readonly hasCaller?: boolean | undefined
  /** as in the layout, for this command alone */
  readonly seesCommits?: boolean
}

/** The file system that the commands of one slot see, with the launcher that runs in it. */
export interface View {
  readonly launcher: Launcher
  /** the job's directory as commands see it */
  readonly cwd: string
  /** what the launcher puts before a path that commands see */
  readonly pathPrefix: string
  /** the directories whose changes `collect` finds */
  readonly recorded: readonly string[]
  /** Undoes the last command's changes and adds the next one's inputs. */
  readonly reset: (inputs: CommandInputs) => Promise<void>
  /** Shows a running command what has been committed since it started, except in the files that it has open. */
  readonly refresh?: () => Promise<void>
  /** What the command has written so far, parents first. Changes nothing. */
  readonly written: () => FoundFile[]
  /** Records what the command changed. A view whose changes were not collected cannot be used again. */
  readonly collect: (changes: ChangeSet) => Promise<void>
}
