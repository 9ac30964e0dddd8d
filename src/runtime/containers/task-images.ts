import { createHash } from 'node:crypto'
import { Limiter } from '../../util/limits/limiter.ts'
import { roundedMib } from '../../model/units.ts'
import { DocumentRates } from '../../util/document-rates.ts'
import { tooLarge, verifiedLayer } from '../images/layers.ts'
import { MAX_DOCUMENT_BYTES, parseConfig } from '../images/manifests.ts'
import { type ChargeImageEntry, withImageMemoryBudget } from '../images/memory-budget.ts'
import { formatReference, type ImageReference, parseReference } from '../images/references.ts'
import { readAll, RegistryClient } from '../images/registry.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { type Image, imageBytes, type ImagePart } from '../../model/machine.ts'
import { type ImageRules, nameRefusal, type OwnerRules } from '../../model/owner-rules.ts'
import type { TaskIo } from '../../model/task.ts'
import { ContentProvenance } from '../../storage/content-provenance.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { isDiskLow, RESERVE_BYTES } from '../../fs/disk-reserve.ts'
import { SharedLoad } from '../../util/shared-load.ts'
import { diskFull, type Failure, TaskFailure, transportFailure } from '../failures.ts'
import { engineIsGone } from './engine.ts'
import type { ImageContent, ImageStore, ReadyImage } from './image-store.ts'
import { abortable } from '../../util/deadline.ts'
import { ImageChecks } from './image-checks.ts'

/** Disk overhead per file or directory. */
const INODE_BYTES = 4096
const MAX_CONFIRMED = 1000
/** Applies regardless of size: each image's settings stay in memory, and every load scans all images. */
const MAX_CACHED_IMAGES = 256

/** Over-quota images stay this long after their last task, in case the job sends another. */
const EVICTION_GRACE_MS = 60_000

/** How soon a lowered quota takes effect. */
const QUOTA_POLL_MS = 2000
const MAX_OVERSIZED = 1000

/** Interval between free space checks while unpacking. */
const DISK_POLL_MS = 50

type PartSource = NonNullable<TaskIo['imagePart']>
type Origin = Pick<ImageContent, 'from' | 'sender' | 'isTrusted'>

interface ImageOptions {
  readonly store: ImageStore
  readonly rules: ImageRules
  /** the owner's allowlist and denylist; default: allow all */
  readonly names: (() => OwnerRules['images'] | undefined) | undefined
  /** any directory on the disk that stores the images */
  readonly dir: string
  readonly log: (message: string) => void
}

/** LRU cache of task images. Each image is fetched once and verified. */
export class TaskImages {
  readonly #options: ImageOptions
  readonly #loading = new Map<string, SharedLoad<ReadyImage>>()
  readonly #ready = new Map<string, ReadyImage>()
  readonly #refCounts = new Map<string, number>()
  /** name and id pairs confirmed by their registry */
  readonly #confirmed = new BoundedMap<string, true>(MAX_CONFIRMED)
  readonly #given = new ContentProvenance()
  /** time of each image's last use by this process, in ms */
  readonly #lastUsed = new Map<string, number>()
  /** per sender; see `#withSenderLock` */
  readonly #senderLocks = new Limiter(1)
  readonly #checks: ImageChecks
  readonly #rates = new DocumentRates()
  #bytes = 0
  /** the size limit that each image has exceeded while it was unpacked, by `contentKey` */
  readonly #oversized = new BoundedMap<string, number>(MAX_OVERSIZED)
  /** the quota at the last eviction, and when to try again if that left the cache above it */
  #lastEviction = { quotaBytes: Infinity, retryAtMs: Infinity }
  #timer: NodeJS.Timeout | undefined

  private constructor(options: ImageOptions) {
    const { store, log } = options
    this.#options = options
    this.#checks = new ImageChecks(store, async key => {
      this.#ready.delete(key)
      if (await store.remove(key)) log(`Removed the image ${key}, whose copy failed its check or gave a wrong result`)
    })
  }

  static async open(options: ImageOptions): Promise<TaskImages> {
    const images = new TaskImages(options)
    await images.#evict()
    // loads trigger eviction, but a worker at its disk limit accepts no task that would load an image
    images.#timer = setInterval(() => {
      images.#evictIfDue().catch((error: unknown) => images.#options.log(errorMessage(error)))
    }, QUOTA_POLL_MS).unref()
    return images
  }

  async #evictIfDue(): Promise<void> {
    const { quotaBytes } = this.#options.rules
    const isLowered = quotaBytes < this.#lastEviction.quotaBytes
    const isRetryDue = Date.now() >= this.#lastEviction.retryAtMs
    // set first, because an eviction can outlast the polling interval
    const retryAtMs = isLowered || isRetryDue ? Date.now() + EVICTION_GRACE_MS : this.#lastEviction.retryAtMs
    this.#lastEviction = { quotaBytes, retryAtMs }
    if (isLowered) await this.#evict()
    else if (isRetryDue) await this.#evict(Date.now() - EVICTION_GRACE_MS)
  }

  close(): void {
    clearInterval(this.#timer)
  }

  /** Disk usage as of the last eviction pass. */
  get bytes(): number {
    return this.#bytes
  }

  /**
   * Returns the image, fetching it if needed, and pins it until `release`.
   * @param from the host charged for the work
   * @param sender the coordinator whose transfers and images the task shares; a host may have several
   * @throws TaskFailure with IMAGE_REFUSED or IMAGE_UNAVAILABLE
   */
  async acquire(
    image: Image,
    source: PartSource | undefined,
    signal: AbortSignal,
    from = '',
    sender = from,
    isTrusted = false
  ): Promise<ReadyImage> {
    const refusal = sizeRefusal(image, this.#options.rules) ?? (await this.#nameRefusal(image, signal))
    if (refusal !== undefined) throw new TaskFailure(refusal)
    const key = image.config.sha256
    const { maxBytes } = this.#options.rules
    this.#refCounts.set(key, (this.#refCounts.get(key) ?? 0) + 1)
    try {
      await abortable(this.#checks.check(key, (this.#refCounts.get(key) ?? 0) > 1), signal)
      const cached = this.#ready.get(key) ?? (await this.#options.store.find(key))
      if (cached === undefined && maxBytes <= (this.#oversized.get(contentKey(image)) ?? -1)) throw tooLarge()
      // proof of possession: knowing a hash must not grant access to an image cached for someone else
      if (cached !== undefined && source !== undefined && sender !== '' && !this.#given.has(sender, key))
        verifiedConfig(image.config, await readAll(await source(image.config, signal)))
      const found = cached ?? (await this.#shared(image, source, signal, { from, sender, isTrusted }))
      this.#given.add(sender, key)
      this.#ready.set(key, found)
      this.#lastUsed.set(key, Date.now())
      return found
    } catch (error) {
      this.release(image)
      if (error instanceof TaskFailure || signal.aborted || engineIsGone(error)) throw error
      const refusedHere = error instanceof NightshiftError && error.code === 'NS_E_TOO_LARGE'
      if (refusedHere) this.#oversized.set(contentKey(image), maxBytes)
      const why = refusedHere
        ? `unpacks to more than the ${roundedMib(maxBytes)} MiB this machine allows`
        : `could not be fetched: ${errorMessage(error)}`
      throw new TaskFailure(
        transportFailure(refusedHere ? 'IMAGE_REFUSED' : 'IMAGE_UNAVAILABLE', `the image ${image.reference} ${why}`)
      )
    }
  }

  /** An allowlisted name is accepted only if its registry confirms that it refers to this image. */
  async #nameRefusal(image: Image, signal: AbortSignal): Promise<Failure | undefined> {
    const key = image.config.sha256
    const { registries } = this.#options.rules
    const names = this.#options.names?.()
    if (names === undefined) return undefined
    const named = nameRefusal(image.reference, names, `sha256:${key}`)
    if (named !== undefined) return refused(named)
    if (names.allow.length === 0 || names.allow.includes(`sha256:${key}`)) return undefined
    const reference = asAllowed(parseReference(image.reference), names, `sha256:${key}`)
    const name = `${formatReference(reference)} ${key}`
    if (this.#confirmed.has(name)) return undefined
    const remedy = `its owner can allow it by its id, sha256:${key}, in the setting images.allow`
    if (!registries.includes(reference.registry))
      return refused(
        `this machine does not ask ${reference.registry} whether ${image.reference} is this image; ${remedy}`
      )
    try {
      const client = new RegistryClient(reference.registry)
      const { config } = await client.imageManifest(reference, image.architecture, signal)
      if (config.digest !== `sha256:${key}`)
        return refused(`${reference.registry} has another image under the name ${image.reference}; ${remedy}`)
    } catch (error) {
      signal.throwIfAborted()
      return refused(
        `${reference.registry} does not confirm the image ${image.reference}: ${errorMessage(error)}; ${remedy}`
      )
    }
    this.#confirmed.set(name, true)
    return undefined
  }

  release(image: Image): void {
    const key = image.config.sha256
    const users = (this.#refCounts.get(key) ?? 1) - 1
    if (this.#ready.has(key)) this.#lastUsed.set(key, Date.now())
    if (users > 0) this.#refCounts.set(key, users)
    else this.#refCounts.delete(key)
  }

  /** Has the next `acquire` check the image, unless it was checked for this report or a later one. */
  doubt(image: Image, report: number): void {
    this.#checks.doubt(image.config.sha256, report)
  }

  wasDamaged(image: Image, since: number): boolean {
    return this.#checks.wasDamaged(image.config.sha256, since)
  }

  /** Invalidates an image that was removed from the engine externally. */
  forget(image: Image): void {
    this.#ready.delete(image.config.sha256)
  }

  /**
   * Shares one transfer among a coordinator's tasks and cancels it when none is waiting. Transfers are not shared
   * across coordinators, which could stall or misreport layers, nor across layer lists, which a member's registry can
   * vary for the same config.
   */
  async #shared(image: Image, source: PartSource | undefined, signal: AbortSignal, by: Origin): Promise<ReadyImage> {
    const key = `${by.sender} ${contentKey(image)}`
    const known = this.#loading.get(key)
    if (known?.abandoned === false) return await known.wait(signal)
    const load = new SharedLoad(async until => {
      // a cancelled load may still be writing to the same path
      await known?.ended
      return await withImageMemoryBudget(
        until,
        async (keep, stop) => await this.#load(image, source, stop, by, keep),
        by.from
      )
    })
    this.#loading.set(key, load)
    void load.ended.then(() => {
      if (this.#loading.get(key) === load) this.#loading.delete(key)
    })
    return await load.wait(signal)
  }

  async #load(
    image: Image,
    source: PartSource | undefined,
    signal: AbortSignal,
    { from, sender, isTrusted }: Origin,
    keep: ChargeImageEntry
  ): Promise<ReadyImage> {
    await this.#rates.admit(from, Math.min(image.config.size, MAX_DOCUMENT_BYTES), signal)
    const started = Date.now()
    this.#options.log(`Fetching the image ${image.reference} (${Math.ceil(imageBytes(image) / 1024 / 1024)} MiB)`)
    const fetch = this.#fetcher(image, source)
    const bytes = await readAll(await fetch(image.config, signal))
    keep(bytes.byteLength)
    const config = parseConfig(verifiedConfig(image.config, bytes), image.reference)
    const diffIds = config.rootfs.diff_ids
    if (diffIds.length !== image.layers.length)
      throw new NightshiftError(
        'NS_E_IMAGE',
        `the image has ${image.layers.length} layers, its config names ${diffIds.length}`
      )
    const { maxBytes } = this.#options.rules
    const allowance = { bytes: maxBytes, signal }
    const counted = progressCounter(imageBytes(image), percent =>
      this.#options.log(`${percent} % of the image ${image.reference} fetched`)
    )
    const unpackedBytes = (): number => maxBytes - allowance.bytes
    const charge = (bytes: number): void => {
      allowance.bytes -= bytes
      if (allowance.bytes < 0) throw tooLarge()
    }
    const chargeInode = (): void => charge(INODE_BYTES)
    // an untrusted image becomes a single layer
    const copiesLayers = isTrusted && this.#options.store.copiesLayers === true
    let copied = 0
    const locked = (data: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> =>
      this.#withSenderLock(from, data, signal)
    const layer: ImageContent['layer'] = async function* (part, index) {
      const data = locked(counted(await fetch(part, signal)))
      yield* verifiedLayer(part, diffIds[index] ?? '', data, allowance)
      if (!copiesLayers) return
      // the next layer, however small, starts as a copy of all previous ones
      const copy = unpackedBytes() - copied
      copied += copy
      charge(copy)
    }
    const content = { from, sender, isTrusted, chargeInode, config: bytes, diffIds, layer, unpackedBytes, keep }
    await this.#withDiskGuard(signal, async signal => await this.#options.store.load(image, content, signal))
    const found = await this.#options.store.find(image.config.sha256)
    if (found === undefined) throw new NightshiftError('NS_E_IMAGE', 'it is missing after loading')
    this.#options.log(`Fetched the image ${image.reference} in ${((Date.now() - started) / 1000).toFixed(1)} s`)
    this.#lastUsed.set(image.config.sha256, Date.now())
    await this.#evict()
    return found
  }

  /**
   * Streams one layer per sender at a time, because verifying each takes memory and a core. A coordinator's data is
   * already local by now, so the lock is never held while waiting for a peer.
   */
  async *#withSenderLock(
    from: string,
    data: AsyncIterable<Uint8Array>,
    signal: AbortSignal
  ): AsyncGenerator<Uint8Array> {
    const unlock = await this.#senderLocks.acquire({ scope: from, signal })
    try {
      // iterate even if aborted: content is released only after reading has started
      for await (const bytes of data) {
        signal.throwIfAborted()
        yield bytes
      }
    } finally {
      unlock?.()
    }
  }

  /** Aborts `load` when the disk runs low, which guards against decompression bombs. */
  async #withDiskGuard(signal: AbortSignal, load: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const full = new AbortController()
    const timer = setInterval(() => {
      try {
        if (isDiskLow(this.#options.dir)) full.abort(new TaskFailure(diskFull(roundedMib(RESERVE_BYTES))))
      } catch (error) {
        full.abort(error)
      }
    }, DISK_POLL_MS)
    try {
      await load(AbortSignal.any([signal, full.signal]))
    } catch (error) {
      full.signal.throwIfAborted()
      throw error
    } finally {
      clearInterval(timer)
    }
  }

  /** Fetches parts from the image's registry if allowed, otherwise from the task's coordinator. */
  #fetcher(image: Image, source: PartSource | undefined): PartSource {
    const reference = parseReference(image.reference)
    const registry =
      image.registry === true && this.#options.rules.registries.includes(reference.registry)
        ? new RegistryClient(reference.registry)
        : undefined
    let reachable = registry !== undefined
    return async (part, signal) => {
      if (part.listing !== undefined && source !== undefined)
        return await source(part, signal, registry?.rangeReader(reference, `sha256:${part.sha256}`))
      if (registry !== undefined && reachable) {
        try {
          return await registry.blob(reference, `sha256:${part.sha256}`, signal)
        } catch (error) {
          signal.throwIfAborted()
          reachable = false
          this.#options.log(`${errorMessage(error)}; asking the task's coordinator instead`)
        }
      }
      if (source === undefined) throw new NightshiftError('NS_E_IMAGE', 'no source offers it')
      return await source(part, signal)
    }
  }

  /** Removes the least recently used images until the rest fits. The engine keeps an image that a container uses. */
  async #evict(usedBeforeMs = Infinity): Promise<void> {
    const all = (await this.#options.store.list()).map(image => ({
      ...image,
      used: this.#lastUsed.get(image.key) ?? image.madeAtMs
    }))
    let total = all.reduce((sum, { bytes }) => sum + bytes, 0)
    let count = all.length
    for (const { key, bytes, used } of all.sort((a, b) => a.used - b.used)) {
      if (total <= this.#options.rules.quotaBytes && count <= MAX_CACHED_IMAGES) break
      if (this.#refCounts.has(key) || used > usedBeforeMs) continue
      // a new task must not get an image that is being removed
      this.#ready.delete(key)
      if (!(await this.#options.store.remove(key))) continue
      this.#options.log(
        `Removed the image ${key}: ` +
          `${count} images take ${roundedMib(total)} MiB, ` +
          `${MAX_CACHED_IMAGES} and ${roundedMib(this.#options.rules.quotaBytes)} MiB are allowed`
      )
      total -= bytes
      count--
      this.#lastUsed.delete(key)
    }
    this.#bytes = total
    const { quotaBytes } = this.#options.rules
    const isOverQuota = total > quotaBytes || count > MAX_CACHED_IMAGES
    this.#lastEviction = { quotaBytes, retryAtMs: isOverQuota ? Date.now() + EVICTION_GRACE_MS : Infinity }
  }
}

/** Identifies an image with its layers, which a sender can vary for the same config. */
function contentKey({ config, layers }: Image): string {
  return createHash('sha256')
    .update([config, ...layers].map(({ sha256 }) => sha256).join())
    .digest('hex')
}

/** The reference to confirm. Registries ignore the tag when given a digest, which would bypass a tag allowlist. */
function asAllowed({ tag, digest, ...name }: ImageReference, names: OwnerRules['images'], id: string): ImageReference {
  if (digest === undefined) return { ...name, tag: tag ?? 'latest' }
  const isPinned = names.allow.some(pattern => pattern.endsWith(`@${digest}`))
  const hasAnyTag = nameRefusal(formatReference({ ...name, tag: '*', digest }), names, id) === undefined
  return tag === undefined || isPinned || hasAnyTag ? { ...name, digest } : { ...name, tag }
}

function verifiedConfig(part: ImagePart, bytes: Uint8Array): Uint8Array {
  if (bytes.byteLength === part.size && createHash('sha256').update(bytes).digest('hex') === part.sha256) return bytes
  throw new NightshiftError('NS_E_IMAGE', "the image's config does not match its digest")
}

type Parts = AsyncIterable<Uint8Array>

/** Counts the bytes of any number of streams, and reports their share of `total` every five seconds. */
function progressCounter(total: number, report: (percent: number) => void): (data: Parts) => Parts {
  let [seen, reportedAt] = [0, Date.now()]
  return async function* (data) {
    for await (const bytes of data) {
      seen += bytes.byteLength
      if (Date.now() - reportedAt >= 5000) {
        reportedAt = Date.now()
        report(Math.min(99, Math.floor((100 * seen) / total)))
      }
      yield bytes
    }
  }
}

/** Why an image is too large for this machine; undefined when it is not. */
function sizeRefusal(image: Image, rules: ImageRules): Failure | undefined {
  const bytes = imageBytes(image)
  if (bytes > rules.maxBytes)
    return refused(
      `the image ${image.reference} has ${roundedMib(bytes)} MiB packed, ` +
        `this machine allows ${roundedMib(rules.maxBytes)} MiB unpacked`
    )
  return undefined
}

function refused(message: string): Failure {
  return transportFailure('IMAGE_REFUSED', message)
}
