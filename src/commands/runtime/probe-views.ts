import { mkdirSync, mkdtempSync, realpathSync } from 'node:fs'
import { join } from 'node:path'
import { errorMessage } from '../../model/errors.ts'
import { CallerRoot } from './caller/root.ts'
import { OverlayView } from './overlay-view.ts'
import { removeEntry } from '../shared/tree.ts'

/** Why this machine cannot give commands the better view. */
export interface ViewProblems {
  readonly overlay?: string | undefined
  /** for the commands of another machine */
  readonly fuse?: string | undefined
}

/** Tries both mounts below `parent`. Needs a sandbox. */
export async function probeViews(parent: string): Promise<ViewProblems> {
  const dir = realpathSync(mkdtempSync(join(parent, '.views-')))
  const problemOf = async (trial: Promise<void>): Promise<string | undefined> =>
    await trial.then(() => undefined, errorMessage)
  try {
    const [overlay, fuse] = await Promise.all([tryOverlay(dir), tryFuse(dir)].map(problemOf))
    return { overlay, fuse }
  } finally {
    removeEntry(dir)
  }
}

async function tryOverlay(dir: string): Promise<void> {
  const [cwd, slot] = [join(dir, 'project'), join(dir, 'slot')]
  for (const path of [cwd, slot]) mkdirSync(path)
  const others = { temporary: [], caches: [], hidden: [], imported: [], snapshot: undefined }
  const view = new OverlayView(
    { cwd, recorded: [cwd], ...others, network: true, seesCommits: false, niceness: 0 },
    slot
  )
  try {
    await view.reset({ paths: [], entries: [] })
    await view.launcher.ask(['ping'])
  } finally {
    await view.launcher.close()
  }
}

async function tryFuse(dir: string): Promise<void> {
  const root = await CallerRoot.open(dir, { reportsWrites: false, own: new Map() })
  await root.close()
}
