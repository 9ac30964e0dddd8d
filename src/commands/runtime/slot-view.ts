import { mkdtempSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { isWithin, outermost } from '../../fs/entries.ts'
import type { CommandJobSpec } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import type { Variables } from '../../model/task.ts'
import { limitChanges } from '../shared/resource-limits.ts'
import { CallerView } from './caller/caller-view.ts'
import { CopyView } from './copy-view.ts'
import { Launcher } from './launcher.ts'
import type { ObserverScope } from './observer/filter.ts'
import { OverlayView } from './overlay-view.ts'
import { removeEntry } from '../shared/tree.ts'
import type { CommandInputs, ViewLayout, View } from './view.ts'

export type ViewKind = 'overlay' | 'copy' | 'unsandboxed-copy' | 'in-place'

/** What the slots of one job on one machine share. */
export interface SlotContext {
  readonly spec: CommandJobSpec
  /** on the caller's machine, the secrets are filled in before the first command */
  env: Variables
  readonly layout: ViewLayout
  readonly dir: string
  /** the best view that has not failed */
  viewKind: ViewKind
  /** commands have conflicted or connected, so it matters which files they read */
  tracesReads?: boolean
  /** a command has failed after a signal interrupted an observed call, so file calls are no longer observed */
  hasSignals?: boolean
  /** replaces that of the spec, and may change while commands run */
  timeoutMs?: number
  readonly notify: (message: string) => void
  /** replaces paths into the caller's Python environment */
  readonly redirect?: (argv: readonly string[]) => readonly string[]
}

export interface OpenView {
  readonly view: View
  readonly kind: ViewKind
  readonly dir: string
  readonly imported: readonly string[]
  readonly watched: ObserverScope['watched']
  isObserved: boolean
}

/** Opens the best view that works for a slot, and reuses it for as long as it can. */
export class SlotView {
  readonly #context: SlotContext
  readonly #writableMounts: ViewLayout['writableMounts']
  #open: OpenView | undefined

  constructor(context: SlotContext, writableMounts?: ViewLayout['writableMounts']) {
    this.#context = context
    this.#writableMounts = writableMounts
  }

  async close(): Promise<void> {
    const open = this.#open
    this.#open = undefined
    if (open === undefined) return
    await open.view.launcher.close()
    removeEntry(open.dir)
  }

  /** A clean view with these inputs. */
  async prepare(inputs: CommandInputs, watchesFiles = true): Promise<OpenView> {
    const { layout, viewKind: kind, spec, env } = this.#context
    const outside = inputs.entries.filter(entry => entry.kind !== 'directory' && !isWithin(entry.path, layout.recorded))
    const imported = outermost(outside.map(({ path }) => dirname(path)).filter(path => path !== '/'))
    const isPersistent = spec.persistent !== undefined
    const open = this.#open
    // A command that connects cannot be run again to find out more, and in a copy the kernel's cache tells nothing.
    const tracesReads = this.#context.tracesReads === true || spec.network === true || kind !== 'overlay'
    const watched = !watchesFiles || this.#context.hasSignals === true ? 'none' : tracesReads ? 'all' : 'writes'
    if (open?.kind === kind && open.watched === watched && imported.every(path => isWithin(path, open.imported))) {
      await open.view.reset(inputs)
      return open
    }
    await this.close()
    try {
      const dir = mkdtempSync(join(this.#context.dir, 'slot-'))
      const writableMounts = new Map([...(layout.writableMounts ?? []), ...(this.#writableMounts ?? [])])
      const view = createView(kind, { ...layout, imported, isPersistent, writableMounts }, dir)
      const opened: OpenView = (this.#open = { view, kind, dir, imported, watched, isObserved: false })
      opened.isObserved = await this.#observe(opened)
      for (const { resource, soft, hard } of limitChanges(spec.resourceLimits))
        view.launcher.send(['limit', resource, soft, hard])
      if (kind !== 'in-place' || isPersistent) view.launcher.send(['reap'])
      const variables =
        view.cwd === spec.cwd && layout.snapshot === undefined
          ? env
          : { ...env, PWD: view.cwd, NIGHTSHIFT_JOB_DIR: view.cwd }
      view.launcher.send(['env', spec.umask ?? 0o022, layout.niceness, ...envAssignments(variables)])
      await view.reset(inputs)
      await view.launcher.ask(['ping'])
      return opened
    } catch (error) {
      if (kind !== 'overlay') throw error
      this.fallBack(errorMessage(error))
      if (layout.caller !== undefined) throw error
      return await this.prepare(inputs, watchesFiles)
    }
  }

  async #observe({ view, kind, watched }: OpenView): Promise<boolean> {
    const { spec, layout } = this.#context
    if (kind === 'in-place' || spec.persistent !== undefined || spec.env['NIGHTSHIFT_OBSERVE'] === 'off') return false
    const directories = kind === 'unsandboxed-copy' ? [view.pathPrefix] : view.recorded
    return await view.launcher.observe(directories, { hasNetwork: layout.network, watched })
  }

  fallBack(why: string): void {
    const { layout, viewKind } = this.#context
    if (layout.caller !== undefined) return layout.caller.giveUp(why)
    if (viewKind !== 'overlay') return
    this.#context.viewKind = 'copy'
    this.#context.notify(
      `commands run in a copy of the directory, which is slower than an overlay or --in-place: ${why}`
    )
  }
}

function createView(kind: ViewKind, layout: ViewLayout, dir: string): View {
  if (kind === 'in-place') {
    const nothing = async (): Promise<void> => undefined
    const launcher = new Launcher([], dir, layout)
    const place = { cwd: layout.cwd, pathPrefix: '', recorded: [] }
    return { launcher, ...place, reset: nothing, written: () => [], collect: nothing }
  }
  if (layout.caller !== undefined) return new CallerView(layout, layout.caller, dir)
  if (kind !== 'overlay') return new CopyView(layout, dir, kind === 'copy')
  if (layout.snapshot === undefined && process.getuid?.() !== 0) {
    const { gid, mode } = statSync(layout.cwd)
    const isSetgid = (mode & 0o2000) !== 0
    if (isSetgid && gid !== process.getgid?.()) throw new Error('the directory belongs to another group')
  }
  return new OverlayView(layout, dir)
}

export function envAssignments(env: Variables): string[] {
  return Object.entries(env).map(([name, value]) => `${name}=${value}`)
}
