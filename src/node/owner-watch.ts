import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { untrustedFolders } from '../runtime/containers/folders.ts'
import { inputWatch, isOnBattery } from '../runtime/hardware/owner-activity.ts'
import { CpuLoad, folderSize } from '../runtime/hardware/usage.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { OwnerProfile, OwnerRules, OwnerSettings } from '../model/owner-rules.ts'
import type { Logger } from '../util/logger.ts'
import { commandScratch } from '../util/paths.ts'
import { freeBytes } from '../fs/disk-reserve.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { type Conditions, NOTHING_SEEN } from '../worker/owner/allowance.ts'
import { rulesOf } from '../worker/owner/settings.ts'
import type { OwnerNews } from '../worker/state.ts'
import { checkStatePath } from '../fs/ownership.ts'
import { readStateFile } from '../fs/read-file.ts'

/** The owner's settings in a worker's data folder. */
const OWNER_FILE = 'owner.json'
/** A change of the settings or of the machine's use is noticed within this time, milliseconds. */
const LOOK_MS = 1000
/** Removing the file brings back the rules of the profile, which its owner must know. */
const REMOVE_IT = 'correct it, or remove it: then what the profile says is in force'
/** What changes slowly, or costs more to read, is read at every second, tenth or sixtieth look. */
const LOOKS = { input: 2, battery: 10, disk: 60 } as const
/**
 * A minute can fill the disk, so it is measured at once when its free space has changed by all that is left of what is
 * lent, and by this part of that at least.
 */
const DISK_STEP = 1 / 8
/**
 * While a measuring takes more looks than this, all that the disk has lost since the last one counts as this node's. A
 * stranger can draw it out for minutes by many files and a full line, and fill the disk meanwhile.
 */
const PATIENT_LOOKS = 3

export interface OwnerOptions {
  /** settings; default `owner.json` in the data folder. It need not exist */
  readonly file?: string
  /** what counts where the settings name no profile of their own */
  readonly profile?: OwnerProfile
  /** for tests and demonstrations: a JSON file whose fields replace what is seen of the machine */
  readonly simulate?: string
}

/** The owner's settings as they were read once: what they say, of which version of the file. */
interface LoadedSettings {
  readonly options: OwnerOptions
  readonly file: string
  readonly stamp: string
  readonly rules: OwnerRules
}

interface Watched {
  readonly dataDir: string
  readonly settings: LoadedSettings
  /** bytes through this node's sockets and its containers since it started */
  readonly traffic: () => number
  /** room that this node's containers take with their images and results, bytes */
  readonly containersBytes: () => number
  /** processor time of this node's containers since it started, milliseconds */
  readonly containersCpuMs: () => number
  readonly log: Logger
  readonly post: (news: OwnerNews) => void
}

/**
 * The settings as their owner wrote them, followed or not; none where there is no file.
 * @throws NS_E_CONFIG when they are no JSON object
 */
export async function writtenSettings(file: string): Promise<OwnerSettings> {
  const text = await readStateFile(file).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return '{}'
    throw error
  })
  try {
    const written: unknown = JSON.parse(text)
    if (typeof written === 'object' && written !== null && !Array.isArray(written)) return written
  } catch {
    // the error below says it in words
  }
  throw new NightshiftError('NS_E_CONFIG', `${file} is not a JSON object`, { remedy: REMOVE_IT })
}

/**
 * The rules that follow from the owner's settings.
 * @throws NS_E_CONFIG when they are malformed or contradict each other
 */
export async function readOwnerRules(file: string, profile?: OwnerProfile): Promise<OwnerRules> {
  const written = await writtenSettings(file)
  return rulesOf(profile === undefined ? written : { profile, ...written })
}

/**
 * Reads the settings of a worker that starts, once: all that depends on them goes by the same version.
 * @throws NS_E_CONFIG when they cannot be followed: a node does not start on a misunderstanding
 */
export async function readOwnerSettings(dataDir: string, options: OwnerOptions): Promise<LoadedSettings> {
  const file = ownerFile(dataDir, options)
  checkStatePath(file)
  // in this order: what is written between the two is read again at the first look
  const stamp = await stampOf(file)
  return { options, file, stamp, rules: await readOwnerRules(file, options.profile) }
}

/** Replaces the settings whole, after checking them, so that a running node never reads half of them. */
export async function writeOwnerSettings(file: string, settings: object): Promise<OwnerRules> {
  const rules = rulesOf(settings)
  checkStatePath(file)
  try {
    await replaceFile(file, `${JSON.stringify(settings, undefined, 2)}\n`)
  } catch (error) {
    throw new NightshiftError('NS_E_CONFIG', `${file} cannot be written: ${errorMessage(error)}`, {
      remedy:
        'see that this is the data folder of the worker, that it is writable for this user, and that its disk has room',
      cause: error
    })
  }
  return rules
}

/** Looks at the owner's settings and at the use of the machine, again and again, and tells what changed. */
export class OwnerWatch {
  readonly #watched: Watched
  readonly #file: string
  readonly #stop = new AbortController()
  readonly #cpu: CpuLoad
  readonly #inputIdle = inputWatch()
  readonly #traffic: TrafficBook
  #seen: Conditions = NOTHING_SEEN
  #stamp: string
  #measuring: Promise<void> | undefined
  #watching: Promise<void> = Promise.resolve()
  #days = 1
  #lentBytes = Infinity
  /** when the last measuring began */
  #freeBytes = 0
  #beganAtLook = 0
  /** when the last measuring began that has ended; 0 before the first */
  #countedFreeBytes = 0

  private constructor(watched: Watched, traffic: TrafficBook) {
    this.#watched = watched
    this.#file = watched.settings.file
    this.#stamp = watched.settings.stamp
    this.#cpu = new CpuLoad(watched.containersCpuMs)
    this.#traffic = traffic
  }

  /** Tells the owner's rules, then watches. */
  static async start(watched: Watched): Promise<OwnerWatch> {
    const watch = new OwnerWatch(watched, await TrafficBook.open(watched))
    watch.#tellRules(watched.settings.rules)
    await watch.#look(0)
    watch.#watching = watch.#watch()
    return watch
  }

  async close(): Promise<void> {
    this.#stop.abort()
    await this.#watching
    await this.#measuring
    await this.#traffic.close()
  }

  async #watch(): Promise<void> {
    for (let look = 1; !this.#stop.signal.aborted; look++) {
      await delay(LOOK_MS, undefined, { signal: this.#stop.signal }).catch(() => undefined)
      if (this.#stop.signal.aborted) return
      try {
        await this.#readAgain()
        await this.#look(look)
      } catch (error) {
        this.#watched.log.warn({ why: errorMessage(error) }, 'the use of this machine could not be looked at')
      }
    }
  }

  /** Settings that cannot be followed change nothing, and are said once. */
  async #readAgain(): Promise<void> {
    const stamp = await stampOf(this.#file)
    if (stamp === this.#stamp) return
    this.#stamp = stamp
    try {
      this.#tellRules(await readOwnerRules(this.#file, this.#watched.settings.options.profile))
      this.#watched.log.info({ file: this.#file }, "the owner's settings were read again")
    } catch (error) {
      this.#watched.log.error(
        { file: this.#file, why: errorMessage(error) },
        "the owner's new settings cannot be followed: those of before stay"
      )
    }
  }

  #tellRules(rules: OwnerRules): void {
    this.#days = rules.traffic?.days ?? 1
    this.#lentBytes = rules.diskGib * 1024 ** 3
    this.#watched.post({ rules })
  }

  async #look(look: number): Promise<void> {
    const free = await freeBytes(this.#watched.dataDir).catch(() => this.#freeBytes)
    const now = Date.now()
    const { inputIdleMs: before, onBattery } = this.#seen
    this.#traffic.count(this.#watched.traffic(), now)
    const inputIdleMs = look % LOOKS.input === 0 ? await this.#inputIdle(now) : before
    const step = Math.max(this.#lentBytes - this.#seen.diskBytes, this.#lentBytes * DISK_STEP)
    if (look % LOOKS.disk === 0 || Math.abs(free - this.#freeBytes) > step) this.#measure(free, look)
    this.#seen = {
      ...(inputIdleMs === undefined ? {} : { inputIdleMs }),
      ...this.#cpu.sample(),
      onBattery: look % LOOKS.battery === 0 ? await isOnBattery() : onBattery,
      trafficBytes: this.#traffic.within(this.#days, now),
      // read last: a measuring may have ended meanwhile
      diskBytes: this.#seen.diskBytes
    }
    const isLate = this.#measuring !== undefined && look - this.#beganAtLook >= PATIENT_LOOKS
    const diskBytes = this.#seen.diskBytes + (isLate ? Math.max(0, this.#countedFreeBytes - free) : 0)
    this.#watched.post({ seen: { ...this.#seen, diskBytes, ...(await this.#simulated()) } })
  }

  /** Walking through all files takes a while; the last figure counts meanwhile. */
  #measure(free: number, look: number): void {
    if (this.#measuring !== undefined) return
    const { dataDir } = this.#watched
    this.#freeBytes = free
    this.#beganAtLook = look
    this.#measuring = folderSize(dataDir, [...untrustedFolders(dataDir), commandScratch(dataDir)], this.#stop.signal)
      .then(bytes => {
        this.#countedFreeBytes = free
        this.#seen = { ...this.#seen, diskBytes: bytes + this.#watched.containersBytes() }
      })
      .catch((error: unknown) => {
        if (!this.#stop.signal.aborted)
          this.#watched.log.warn({ why: errorMessage(error) }, 'the room this node takes could not be measured')
      })
      .finally(() => {
        this.#measuring = undefined
      })
  }

  async #simulated(): Promise<Partial<Conditions>> {
    const { simulate } = this.#watched.settings.options
    if (simulate === undefined) return {}
    const text = await readFile(simulate, 'utf8').catch(() => '{}')
    return JSON.parse(text === '' ? '{}' : text) as Partial<Conditions>
  }
}

export function ownerFile(dataDir: string, { file }: Pick<OwnerOptions, 'file'> = {}): string {
  return file ?? join(dataDir, OWNER_FILE)
}

/** Tells one version of a file from another; empty when there is none. */
async function stampOf(file: string): Promise<string> {
  try {
    const { mtimeMs, size, ino } = await stat(file)
    return `${mtimeMs}/${size}/${ino}`
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    return ''
  }
}

const DAY_MS = 86_400_000
/** Days kept; a quota looks back a year at most. */
const KEPT_DAYS = 366
/** What was counted is on disk after this long, milliseconds: a crash forgets no more. */
const WRITE_MS = 30_000

/** How many bytes went in and out on which day, over restarts. */
class TrafficBook {
  readonly #file: string
  readonly #days: Map<number, number>
  readonly #log: Logger
  #counted = 0
  #writtenAt = 0
  #writing: Promise<void> = Promise.resolve()

  private constructor(file: string, days: Map<number, number>, log: Logger) {
    this.#file = file
    this.#days = days
    this.#log = log
  }

  static async open({ dataDir, log }: Watched): Promise<TrafficBook> {
    const file = join(dataDir, 'traffic.json')
    const text = await readFile(file, 'utf8').catch(() => '[]')
    return new TrafficBook(file, new Map(readDays(text)), log)
  }

  /** @param total bytes since this node started */
  count(total: number, now: number): void {
    const day = Math.floor(now / DAY_MS)
    const more = Math.max(0, total - this.#counted)
    this.#counted = total
    if (more > 0) this.#days.set(day, (this.#days.get(day) ?? 0) + more)
    for (const old of this.#days.keys()) if (old <= day - KEPT_DAYS) this.#days.delete(old)
    if (more === 0 || now - this.#writtenAt < WRITE_MS) return
    this.#writtenAt = now
    this.#writing = this.#writing.then(async () => await this.#write())
  }

  /** Bytes of the last `days` days, today included. */
  within(days: number, now: number): number {
    const first = Math.floor(now / DAY_MS) - days + 1
    return [...this.#days].reduce((sum, [day, bytes]) => (day >= first ? sum + bytes : sum), 0)
  }

  async close(): Promise<void> {
    await this.#writing
    await this.#write()
  }

  /** Does not throw: the disk may be full for a while, and all later writes wait for this one. */
  async #write(): Promise<void> {
    await replaceFile(this.#file, JSON.stringify([...this.#days])).catch((error: unknown) =>
      this.#log.warn({ why: errorMessage(error) }, 'the traffic of this node could not be kept')
    )
  }
}

/** A file that cannot be read starts from zero: it holds a figure, not money. */
function readDays(text: string): [number, number][] {
  try {
    const days: unknown = JSON.parse(text)
    return Array.isArray(days)
      ? days.filter(
          (day): day is [number, number] =>
            Array.isArray(day) && Number.isSafeInteger(day[0]) && Number.isSafeInteger(day[1])
        )
      : []
  } catch {
    return []
  }
}
