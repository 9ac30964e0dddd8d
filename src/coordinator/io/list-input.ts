import { withRemoteRetries } from '../../data/sources/remote-stores.ts'
import type { RemoteFile, RemoteStore } from '../../data/sources/store-types.ts'
import { NightshiftError } from '../../model/errors.ts'
import { checkRelativePath } from '../../model/paths.ts'
import { checkResultNames } from '../../model/result-names.ts'
import { inParallel } from '../../util/in-parallel.ts'
import type { JobRecord } from '../job-state.ts'
import type { RequestRunner, Destination } from './destination.ts'

export interface InputPlace {
  readonly store: Pick<RemoteStore, 'list' | 'objects'>
  readonly name: string
}

interface ListOptions {
  readonly signal: AbortSignal
  readonly onLongList?: () => Promise<void>
  readonly attempt?: RequestRunner
}

const CONCURRENCY = 8

/** Lists the input of a job or a plan, and refuses what would fail only after some of the work is paid. */
export async function listInput(
  { spec }: JobRecord,
  { store, name }: InputPlace,
  destination: Destination | undefined,
  { signal, onLongList, attempt = withRemoteRetries }: ListOptions
): Promise<{ readonly files: readonly RemoteFile[]; readonly warnings?: readonly string[] }> {
  const context = { code: 'NS_E_INPUT_UNREADABLE', what: `${name} could not be read`, signal } as const
  const all = await attempt(async () => await store.list(signal, onLongList), context)
  if (all.length === 0)
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `there is no file at ${name}`, {
      remedy:
        'check the address: "nightshift datasource test" lists what is there' +
        (/[*?[{]/.test(name) ? '; it was read as a pattern, in which \\ escapes a *, ?, [ or { of a name' : '')
    })
  const input = (await destination?.separateFrom(store.objects, all)) ?? { files: all }
  requireUniquePaths(input.files, name)
  checkResultNames(spec, input.files)
  // only a read shows whether an archived object has been restored
  const archived = input.files.filter(({ object }) => object?.isArchived === true)
  await inParallel(archived, CONCURRENCY, signal, async ({ open, size = 0 }, stop) => {
    await attempt(async () => {
      for await (const _ of open(Math.max(0, size - 1), stop)) continue
    }, context)
  })
  return input
}

/**
 * Chunks refer to their source file by path. With duplicates, a chunk could resolve to the wrong file, still count as
 * stored, and fail every user's jobs that share its hash.
 */
function requireUniquePaths(files: readonly { readonly path: string }[], location: string): void {
  const seen = new Set<string>()
  for (const file of files) {
    const path = checkRelativePath(file.path)
    if (seen.has(path))
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${location} has ${path} twice, maybe in two spellings`, {
        remedy: 'rename one of them, or check the endpoint'
      })
    seen.add(path)
  }
}
