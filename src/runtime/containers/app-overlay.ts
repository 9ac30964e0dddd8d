import { join } from 'node:path'
import type { Task, TaskIo } from '../../model/task.ts'
import type { Mount } from '../task-dirs.ts'
import { APP_DIR } from '../task-layout.ts'

// Lays an app's files over the image's own /app, as `COPY app/ /app` would. It uses bind mounts: they copy nothing, and
// unlike overlayfs they work in every engine and bubblewrap version. All of them follow one plan, so results compare.

/** Each mount slows the start of a container. */
export const MAX_APP_MOUNTS = 512

export type ImageEntry = { readonly kind: 'file' } | { readonly kind: 'symlink'; readonly to: string } | ImageDirectory

export interface ImageDirectory {
  readonly kind: 'directory'
  readonly mode: number
  /** undefined when there are too many */
  readonly entries: () => Promise<ReadonlyMap<string, ImageEntry> | undefined>
}

/** All paths are absolute in the container. */
export interface AppOverlay {
  /** mounted from the app; just `/app` when the image adds nothing */
  readonly fromApp: readonly string[]
  /** the image's entries beside those */
  readonly fromImage: readonly (readonly [string, ImageEntry])[]
  readonly warnings: readonly string[]
}

/** A file has no children. */
type AppTree = Map<string, AppTree>

/** Mixing two installations of a package would break it. */
const PACKAGE_DIRECTORY = /\/(node_modules|python-packages|site-packages)\/(@[^/]+\/)?[^@/][^/]*$/
/** Podman turns a mount into an option string, in which these are metacharacters. */
export const UNMOUNTABLE_NAME = /[,"=:\\\p{Cc}]|\s$/u

/** Plans the mounts. Warns in the task's log of each directory of the image that stays hidden. */
export async function planAppOverlay(
  { bundle }: Pick<Task, 'bundle'>,
  image: ImageEntry | undefined,
  { onLog }: Pick<TaskIo, 'onLog'>
): Promise<AppOverlay> {
  const root: AppTree = new Map()
  for (const { path } of bundle) {
    let tree = root
    for (const name of path.split('/')) {
      const child: AppTree = tree.getOrInsertComputed(name, () => new Map<string, AppTree>())
      tree = child
    }
  }
  const overlay = await merge(APP_DIR, root, image, MAX_APP_MOUNTS)
  for (const warning of overlay.warnings) onLog?.('stderr', `nightshift: ${warning}\n`)
  return overlay
}

async function merge(path: string, app: AppTree, image: ImageEntry | undefined, budget: number): Promise<AppOverlay> {
  const replaced: AppOverlay = { fromApp: [path], fromImage: [], warnings: [] }
  const hidden = (why: string): AppOverlay => ({
    ...replaced,
    warnings: [`the app hides the image's files in ${path}: ${why}. Move them to a directory that the app lacks`]
  })
  if (image?.kind !== 'directory' || PACKAGE_DIRECTORY.test(path)) return replaced
  const entries = await image.entries()
  if (entries?.size === 0) return replaced
  const fromImage: (readonly [string, ImageEntry])[] = [...(entries ?? [])]
    .filter(([name]) => !app.has(name))
    .map(([name, entry]) => [`${path}/${name}`, entry])
  let spare = budget - app.size - fromImage.length
  if (entries === undefined || spare < 0) return hidden(`merging would exceed ${MAX_APP_MOUNTS} entries`)
  const conflict = (image.mode & 0o005) === 0o005 ? findConflict(app, entries) : 'the directory is not world-readable'
  if (conflict !== undefined) return hidden(conflict)
  const [fromApp, warnings]: [string[], string[]] = [[], []]
  for (const [name, child] of app) {
    const below = await merge(`${path}/${name}`, child, entries.get(name), spare + 1)
    spare -= below.fromApp.length + below.fromImage.length - 1
    fromApp.push(...below.fromApp)
    fromImage.push(...below.fromImage)
    warnings.push(...below.warnings)
  }
  return fromImage.length === 0 ? { ...replaced, warnings } : { fromApp, fromImage, warnings }
}

/** A mount cannot change the type of its target, and would follow a symlink there. */
function findConflict(app: AppTree, image: ReadonlyMap<string, ImageEntry>): string | undefined {
  for (const [name, child] of app) {
    if (UNMOUNTABLE_NAME.test(name)) return `the name ${JSON.stringify(name)} cannot be mounted`
    const ours = child.size === 0 ? 'file' : 'directory'
    const theirs = image.get(name)?.kind ?? ours
    if (ours !== theirs) return `${JSON.stringify(name)} is a ${ours} in the app and a ${theirs} in the image`
  }
  return undefined
}

/** Replaces the mount of the whole app by those of the plan. An engine creates missing mount points itself. */
export function overlayMounts(mounts: readonly Mount[], { fromApp }: AppOverlay): readonly Mount[] {
  return mounts.flatMap(mount =>
    mount.target === APP_DIR
      ? fromApp.map(target => ({ ...mount, host: join(mount.host, target.slice(APP_DIR.length)), target }))
      : [mount]
  )
}

/** Bubblewrap cannot create mount points in the read-only image, so it rebuilds the image's part in a tmpfs. */
export function imageAppArgs(root: string, { fromApp, fromImage }: AppOverlay): readonly string[] {
  if (fromImage.length === 0) return []
  const parents = new Set(fromApp.map(path => join(path, '..')))
  return [
    ...['--tmpfs', APP_DIR],
    ...[...parents].flatMap(path => ['--dir', path]),
    ...fromImage.flatMap(([path, entry]) =>
      entry.kind === 'symlink' ? ['--symlink', entry.to, path] : ['--ro-bind', join(root, path), path]
    )
  ]
}
