import { errorView, NightshiftError } from '../../../model/errors.ts'
import type { JobSpec } from '../../../model/job.ts'
import { imageParts } from '../../../model/machine.ts'
import { type BlobSource, rangeSource } from '../../../network/blob-server.ts'
import type { Tree } from '../../../storage/pieces/tree.ts'
import { BoundedMap } from '../../../util/bounded-map.ts'
import { assetsOf } from '../../scheduling/task.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { failJobsOf } from './job-assets.ts'
import { layerOf } from '../../../storage/pieces/layer-pieces.ts'

/** A worker asks again for a piece that has arrived damaged. So many requests raise the question whose fault it is. */
const SUSPICIOUS_REQUESTS = 3
const RECHECK_MS = 60_000
const MAX_REMEMBERED = 4096

/** Serves the listings and pieces of assets and image layers, to the workers whose leases need them. */
export class ServedPieces {
  readonly #io: () => CoordinatorIo
  readonly #versions = new WeakMap<JobSpec, readonly string[]>()
  readonly #requests = new BoundedMap<string, number>(MAX_REMEMBERED)
  readonly #checkedAt = new BoundedMap<string, number>(MAX_REMEMBERED)

  constructor(io: () => CoordinatorIo) {
    this.#io = io
  }

  mayFetch(worker: string, sha256: string): boolean {
    return this.#treeWith(worker, sha256) !== undefined
  }

  find(worker: string, sha256: string): BlobSource | undefined {
    const tree = this.#treeWith(worker, sha256)
    const range = tree?.rangeOf(sha256)
    if (tree === undefined || range === undefined) return undefined
    const source = rangeSource(range)
    return {
      ...source,
      size: async () => ((await this.#isIntact(worker, tree, sha256)) ? await source.size(sha256) : undefined)
    }
  }

  #treeWith(worker: string, sha256: string): Tree | undefined {
    const { state, assets, layers } = this.#io()
    for (const jobId of state.workers.get(worker)?.inFlight.jobs ?? []) {
      const spec = state.jobs.get(jobId)?.record.spec
      for (const version of spec === undefined ? [] : this.#versions.getOrInsertComputed(spec, versionsOfApps)) {
        const tree = layers.version(version) ?? assets.version(version)?.tree
        if (tree?.includes(sha256) === true) return tree
      }
    }
    return undefined
  }

  async #isIntact(worker: string, tree: Tree, sha256: string): Promise<boolean> {
    const io = this.#io()
    const requests = (this.#requests.get(`${worker} ${sha256}`) ?? 0) + 1
    this.#requests.set(`${worker} ${sha256}`, requests)
    const place = tree.placeOf(sha256)
    const isDue = io.clock.now() - (this.#checkedAt.get(sha256) ?? -Infinity) > RECHECK_MS
    if (requests < SUSPICIOUS_REQUESTS || !isDue || place === undefined) return true
    this.#checkedAt.set(sha256, io.clock.now())
    if (await place.file.read(place.index, () => Promise.resolve())) return true
    if (io.layers.version(tree.version) === tree) await dropDamagedLayer(io, tree)
    else failJobsOf(io, tree.version)
    return false
  }
}

/** Of the job's app, and of the replaced ones whose chunks go on. */
function versionsOfApps(spec: JobSpec): readonly string[] {
  return [spec, ...(spec.earlier ?? []).filter(({ last }) => last !== undefined)].flatMap(({ app, images }) => {
    const image = images?.[app.hash]
    const listings = [...(image === undefined ? [] : imageParts(image)), ...Object.values(assetsOf(app, images) ?? {})]
    return listings.flatMap(({ listing }) => listing?.sha256 ?? [])
  })
}

/** Without its blob, the image counts as missing and is fetched again. */
async function dropDamagedLayer(io: CoordinatorIo, tree: Tree): Promise<void> {
  await io.layers.remove(tree)
  await io.blobs.delete(layerOf(tree))
  const error = new NightshiftError('NS_E_IMAGE', "the coordinator's copy of a layer of the image is damaged", {
    remedy: 'run the job again with --reuse, which keeps its results; an imported image must be imported again first'
  })
  for (const { record } of io.state.unfinishedJobs)
    if (versionsOfApps(record.spec).includes(tree.version))
      io.post({ kind: 'step-failed', jobId: record.id, error: errorView(error) })
}
