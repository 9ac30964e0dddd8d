import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { DAY_MS } from '../model/units.ts'
import { untrustedDirs } from '../runtime/containers/directories.ts'
import { inputWatch } from '../runtime/hardware/owner-activity.ts'
import { CpuLoad, dirSize } from '../runtime/hardware/usage.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { OwnerProfile, OwnerRules, OwnerSettings } from '../model/owner-rules.ts'
import { ignoreMissing } from '../util/fallible.ts'
import { isObject, tryParseJson } from '../util/json.ts'
import type { Logger } from '../util/logger.ts'
import { freeBytes } from '../fs/disk-reserve.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { type Conditions, IDLE_CONDITIONS } from '../worker/owner/allowance.ts'
import { rulesOf } from '../worker/owner/settings.ts'
import type { OwnerUpdate } from '../worker/state.ts'
import { checkStatePath } from '../fs/ownership.ts'
import { readStateFile } from '../fs/read-file.ts'
import { isOnBattery } from '../runtime/hardware/power.ts'
import { DOWNLOAD_CAP, UPLOAD_CAP } from '../util/limits/bandwidth.ts'
import { pick } from '../util/pick.ts'

/** In the worker's data directory. */
const OWNER_FILE = 'owner.json'
/** Poll interval for the settings file and machine usage. */
const POLL_MS = 1000
const INVALID_SETTINGS_REMEDY = 'correct it, or remove it to restore the defaults of the profile'
/** Slow-changing or expensive readings are taken only every Nth poll. */
const POLLS_PER_READING = { input: 2, battery: 10, disk: 60 } as const
/**
 * A disk can fill between scans, so rescan as soon as free space changes by more than both the remaining quota and
 * this fraction of the total quota.
 */
const DISK_STEP = 1 / 8
/**
 * Once a scan has run for this many polls, all free space lost since the previous scan is charged to this node. An
 * untrusted peer could otherwise stall the scan for minutes with many files and heavy traffic while filling the disk.
 */
const SLOW_SCAN_POLLS = 3

export interface OwnerOptions {
  /** settings file, which need not exist; default `owner.json` in the data directory */
  readonly file?: string
  /** used if the settings specify no profile */
  readonly profile?: OwnerProfile
  /** for tests and demos: a JSON file whose fields override the observed conditions */
  readonly simulate?: string
}

/** The owner's settings and the file version they were read from. */
export interface LoadedSettings {
  readonly options: OwnerOptions
  readonly file: string
  readonly stamp: string
  readonly rules: OwnerRules
}

interface OwnerWatchOptions {
  readonly dataDir: string
  readonly settings: LoadedSettings
  /** network bytes of this node and its containers since startup */
  readonly traffic: () => number
  /** disk usage of this node's containers, including images and results */
  readonly containersBytes: () => number
  readonly assetBytes?: () => number
  /** CPU time of this node's containers since startup */
  readonly containersCpuMs: () => number
  readonly log: Logger
  readonly post: (news: OwnerUpdate) => void
}

/**
 * Reads the settings without validating them. Empty if there is no file.
 * @throws NS_E_CONFIG if the file is not a JSON object
 */
export async function readRawSettings(file: string): Promise<OwnerSettings> {
  const text = await readStateFile(file).catch(ignoreMissing)
  if (text === undefined) return {}
  const written = tryParseJson(text)
  if (isObject(written)) return written
  throw new NightshiftError('NS_E_CONFIG', `${file} is not a JSON object`, { remedy: INVALID_SETTINGS_REMEDY })
}

/**
 * Resolves the owner's settings into rules.
 * @throws NS_E_CONFIG if they are malformed or conflict
 */
export async function readOwnerRules(file: string, profile?: OwnerProfile): Promise<OwnerRules> {
  const written = await readRawSettings(file)
  return rulesOf(profile === undefined ? written : { profile, ...written })
}

/**
 * Reads the settings once at startup, so that all components see the same version.
 * @throws NS_E_CONFIG if they are invalid
 */
export async function readOwnerSettings(dataDir: string, options: OwnerOptions): Promise<LoadedSettings> {
  const file = ownerFile(dataDir, options)
  checkStatePath(file)
  // stat before reading, so that the first poll picks up a write between the two
  const stamp = await stampOf(file)
  return { options, file, stamp, rules: await readOwnerRules(file, options.profile) }
}

/** Validates the settings and replaces the file atomically, since a running node may be reading it. */
export async function writeOwnerSettings(file: string, settings: object): Promise<OwnerRules> {
  const rules = rulesOf(settings)
  checkStatePath(file)
  try {
    await replaceFile(file, `${JSON.stringify(settings, undefined, 2)}\n`)
  } catch (error) {
    throw new NightshiftError('NS_E_CONFIG', `${file} cannot be written: ${errorMessage(error)}`, {
      remedy:
        'check that this is the data directory of the worker, that you can write to it, and that its disk is not full',
      cause: error
    })
  }
  return rules
}

/** Polls the owner's settings and machine usage, and reports changes. */
export class OwnerWatch {
  readonly #watched: OwnerWatchOptions
  readonly #file: string
  readonly #stop = new AbortController()
  readonly #cpu: CpuLoad
  readonly #inputIdle = inputWatch()
  readonly #traffic: TrafficHistory
  #seen: Conditions = IDLE_CONDITIONS
  #stamp: string
  #scanning: Promise<void> | undefined
  #watching: Promise<void> = Promise.resolve()
  #days = 1
  #quotaBytes = Infinity
  /** at the start of the latest scan */
  #freeBytes = 0
  #scanStartPoll = 0
  /** at the start of the latest completed scan; 0 before the first */
  #countedFreeBytes = 0

  private constructor(watched: OwnerWatchOptions, traffic: TrafficHistory) {
    this.#watched = watched
    this.#file = watched.settings.file
    this.#stamp = watched.settings.stamp
    this.#cpu = new CpuLoad(watched.containersCpuMs)
    this.#traffic = traffic
  }

  /** Reports the initial rules and starts polling. */
  static async start(watched: OwnerWatchOptions): Promise<OwnerWatch> {
    const watch = new OwnerWatch(watched, await TrafficHistory.open(watched))
    watch.#publishRules(watched.settings.rules)
    await watch.#poll(0)
    watch.#watching = watch.#watch()
    return watch
  }

  async close(): Promise<void> {
    this.#stop.abort()
    await this.#watching
    await this.#scanning
    await this.#traffic.close()
  }

  async #watch(): Promise<void> {
    for (let pollCount = 1; !this.#stop.signal.aborted; pollCount++) {
      await delay(POLL_MS, undefined, { signal: this.#stop.signal }).catch(() => undefined)
      if (this.#stop.signal.aborted) return
      try {
        await this.#reloadSettings()
        await this.#poll(pollCount)
      } catch (error) {
        this.#watched.log.warn({ why: errorMessage(error) }, 'machine usage could not be read')
      }
    }
  }

  /** Invalid settings are logged once and ignored. */
  async #reloadSettings(): Promise<void> {
    const stamp = await stampOf(this.#file)
    if (stamp === this.#stamp) return
    this.#stamp = stamp
    try {
      this.#publishRules(await readOwnerRules(this.#file, this.#watched.settings.options.profile))
      this.#watched.log.info({ file: this.#file }, "the owner's settings were reloaded")
    } catch (error) {
      this.#watched.log.error(
        { file: this.#file, why: errorMessage(error) },
        "the owner's new settings are invalid: keeping the previous ones"
      )
    }
  }

  #publishRules(rules: OwnerRules): void {
    this.#days = rules.traffic?.days ?? 1
    this.#quotaBytes = rules.diskGib * 1024 ** 3
    DOWNLOAD_CAP.set(rules.downloadMbit)
    UPLOAD_CAP.set(rules.uploadMbit)
    this.#watched.post({ rules })
  }

  async #poll(pollCount: number): Promise<void> {
    const free = await freeBytes(this.#watched.dataDir).catch(() => this.#freeBytes)
    const now = Date.now()
    const { inputIdleMs: before, onBattery } = this.#seen
    this.#traffic.count(this.#watched.traffic(), now)
    const inputIdleMs = pollCount % POLLS_PER_READING.input === 0 ? await this.#inputIdle(now) : before
    const step = Math.max(this.#quotaBytes - this.#seen.diskBytes, this.#quotaBytes * DISK_STEP)
    if (pollCount % POLLS_PER_READING.disk === 0 || Math.abs(free - this.#freeBytes) > step)
      this.#scanDisk(free, pollCount)
    this.#seen = {
      ...(inputIdleMs === undefined ? {} : { inputIdleMs }),
      ...this.#cpu.sample(),
      onBattery: pollCount % POLLS_PER_READING.battery === 0 ? await isOnBattery() : onBattery,
      trafficBytes: this.#traffic.within(this.#days, now),
      // read last: a scan may have finished during the awaits
      ...pick(this.#seen, ['diskBytes', 'assetBytes'])
    }
    const isLate = this.#scanning !== undefined && pollCount - this.#scanStartPoll >= SLOW_SCAN_POLLS
    const diskBytes = this.#seen.diskBytes + (isLate ? Math.max(0, this.#countedFreeBytes - free) : 0)
    this.#watched.post({ seen: { ...this.#seen, diskBytes, ...(await this.#simulated()) } })
  }

  /** Scans in the background; the previous value applies until it finishes. */
  #scanDisk(free: number, pollCount: number): void {
    if (this.#scanning !== undefined) return
    const { dataDir } = this.#watched
    this.#freeBytes = free
    this.#scanStartPoll = pollCount
    const assetBytes = this.#watched.assetBytes?.() ?? 0
    this.#scanning = dirSize(dataDir, untrustedDirs(dataDir), this.#stop.signal)
      .then(bytes => {
        this.#countedFreeBytes = free
        this.#seen = { ...this.#seen, diskBytes: bytes + this.#watched.containersBytes(), assetBytes }
      })
      .catch((error: unknown) => {
        if (!this.#stop.signal.aborted)
          this.#watched.log.warn({ why: errorMessage(error) }, 'disk usage could not be measured')
      })
      .finally(() => {
        this.#scanning = undefined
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

/** Fingerprint of a file's version; empty if it does not exist. */
async function stampOf(file: string): Promise<string> {
  const info = await stat(file).catch(ignoreMissing)
  return info === undefined ? '' : `${info.mtimeMs}/${info.size}/${info.ino}`
}

/** A traffic quota spans at most a year. */
const RETENTION_DAYS = 366
/** Flush interval, which bounds what a crash can lose. */
const WRITE_MS = 30_000

/** Daily network traffic totals, persisted across restarts. */
class TrafficHistory {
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

  static async open({ dataDir, log }: OwnerWatchOptions): Promise<TrafficHistory> {
    const file = join(dataDir, 'traffic.json')
    const text = await readFile(file, 'utf8').catch(() => '[]')
    return new TrafficHistory(file, new Map(readDays(text)), log)
  }

  /** @param total bytes since this node started */
  count(total: number, now: number): void {
    const day = Math.floor(now / DAY_MS)
    const more = Math.max(0, total - this.#counted)
    this.#counted = total
    if (more > 0) this.#days.set(day, (this.#days.get(day) ?? 0) + more)
    // by count and not by date, which may be wrong
    for (const old of [...this.#days.keys()].slice(0, -RETENTION_DAYS)) this.#days.delete(old)
    if (more === 0 || Math.abs(now - this.#writtenAt) < WRITE_MS) return
    this.#writtenAt = now
    this.#writing = this.#writing.then(async () => await this.#write())
  }

  /** Bytes of the last `days` days, today included. */
  within(days: number, now: number): number {
    const today = Math.floor(now / DAY_MS)
    return [...this.#days].reduce((sum, [day, bytes]) => (day > today - days && day <= today ? sum + bytes : sum), 0)
  }

  async close(): Promise<void> {
    await this.#writing
    await this.#write()
  }

  /** Never throws: the disk may be temporarily full, and later writes are chained to this one. */
  async #write(): Promise<void> {
    await replaceFile(this.#file, JSON.stringify([...this.#days])).catch((error: unknown) =>
      this.#log.warn({ why: errorMessage(error) }, 'traffic totals could not be saved')
    )
  }
}

/** An unreadable file resets the totals; no money depends on them. */
function readDays(text: string): [number, number][] {
  const days = tryParseJson(text)
  if (!Array.isArray(days)) return []
  return days.filter(
    (day): day is [number, number] => Array.isArray(day) && Number.isSafeInteger(day[0]) && Number.isSafeInteger(day[1])
  )
}
