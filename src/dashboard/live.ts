import { useEffect, useSyncExternalStore } from 'react'
import type { MachineView } from '../coordinator/reports/views.ts'
import { events, isAway, isSignedOut, isUnknown, type LiveEvent } from './connection.ts'
import { type ListedJob, refresh } from './data.ts'

type Line = 'connecting' | 'live' | 'away'

interface Seen {
  readonly line: Line
  readonly jobs: ReadonlyMap<string, ListedJob>
  readonly machines: ReadonlyMap<string, MachineView> | undefined
  /** chunks per second across all jobs, with sample times in seconds */
  readonly rates: readonly [times: readonly number[], rates: readonly number[]]
}

/** One byte per chunk, indexing `CHUNK_STEPS`. Mutated in place; `version` signals changes. */
export interface ChunkSteps {
  readonly job: string
  readonly steps: Uint8Array
  readonly version: number
}

const RETRY_MS = 1500
const MAX_RATES = 600

let seen: Seen = { line: 'connecting', jobs: new Map(), machines: undefined, rates: [[], []] }
let chunks: ChunkSteps = { job: '', steps: new Uint8Array(), version: 0 }
const listeners = new Set<() => void>()
let isTelling = false
let nameCounts = new Map<string, number>()

/** Notifies listeners, throttled to about once per frame. */
function tell(): void {
  if (isTelling) return
  isTelling = true
  setTimeout(() => {
    isTelling = false
    for (const listener of listeners) listener()
  }, 30)
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener)
  return () => listeners.delete(listener)
}

export const useSeen = (): Seen => useSyncExternalStore(subscribe, () => seen)
export const useChunkSteps = (): ChunkSteps => useSyncExternalStore(subscribe, () => chunks)

/** Whether several machines have this name. */
export const isSharedName = (name: string): boolean => (nameCounts.get(name) ?? 0) > 1

/** A fetched job merged with its live updates. */
export function useLiveJob(asked: ListedJob | undefined): ListedJob | undefined {
  const { jobs } = useSeen()
  return asked === undefined ? undefined : { ...asked, ...jobs.get(asked.id) }
}

/**
 * Subscribes to live updates while the tab is visible. Hidden tabs disconnect, since all tabs share the browser's few
 * connections per origin.
 * @param job also follow this job's chunks
 */
export function useLiveLine(path: string | undefined, job?: string): void {
  useEffect(() => {
    if (path === undefined) return
    let reading: AbortController | undefined
    const follow = (): void => {
      reading?.abort()
      if (document.hidden) return
      reading = new AbortController()
      void read(job === undefined ? path : `${path}?job=${encodeURIComponent(job)}`, reading.signal)
    }
    follow()
    document.addEventListener('visibilitychange', follow)
    const sampling = setInterval(sampleRate, 1000)
    return () => {
      document.removeEventListener('visibilitychange', follow)
      clearInterval(sampling)
      reading?.abort()
    }
  }, [path, job])
}

async function read(path: string, signal: AbortSignal): Promise<void> {
  let from = path
  while (!signal.aborted) {
    try {
      const opened = (): void => {
        const wasAway = seen.line === 'away'
        seen = { ...seen, line: 'live' }
        tell()
        // Catch up on changes missed while disconnected.
        if (wasAway) void refresh('/v1/')
      }
      for await (const event of events(from, signal, opened)) take(event)
    } catch (error) {
      if (signal.aborted) return
      if (isSignedOut(error)) {
        await refresh('/v1/auth/user')
        return
      }
      if (isUnknown(error) && from.includes('?')) {
        // The job in the URL does not exist; subscribe without it.
        from = from.split('?', 1)[0] ?? ''
        continue
      }
      if (isAway(error) || seen.line === 'live') seen = { ...seen, line: 'away' }
      tell()
    }
    await new Promise(resolve => setTimeout(resolve, RETRY_MS))
  }
}

function take({ event, data }: LiveEvent): void {
  if (event === 'jobs') takeJobs(data as readonly ListedJob[])
  // A job was removed, or a draft was created, changed or removed.
  if (event === 'lists') refreshJobs()
  if (event === 'machines') takeMachines(data as { changed: readonly MachineView[]; gone: readonly string[] })
  if (event === 'chunks') takeChunks(data as ChunkNews)
  tell()
}

function takeJobs(news: readonly ListedJob[]): void {
  const isNew = news.some(job => !seen.jobs.has(job.id) || seen.jobs.get(job.id)?.state !== job.state)
  seen = { ...seen, jobs: new Map([...seen.jobs, ...news.map(job => [job.id, job] as const)]) }
  if (isNew) refreshJobs()
}

/** Minimum interval between refetches of job lists. */
const LISTS_MS = 2000
let askedAt = 0
let asking: ReturnType<typeof setTimeout> | undefined

function refreshJobs(): void {
  asking ??= setTimeout(
    () => {
      asking = undefined
      askedAt = Date.now()
      void refresh('/v1/computing/jobs')
    },
    Math.max(0, askedAt + LISTS_MS - Date.now())
  )
}

function takeMachines({ changed, gone }: { changed: readonly MachineView[]; gone: readonly string[] }): void {
  const machines = new Map([...(seen.machines ?? []), ...changed.map(machine => [machine.peer, machine] as const)])
  for (const peer of gone) machines.delete(peer)
  nameCounts = new Map()
  for (const { name } of machines.values()) nameCounts.set(name, (nameCounts.get(name) ?? 0) + 1)
  seen = { ...seen, machines }
}

interface ChunkNews {
  readonly job: string
  /** every chunk, in base64 */
  readonly all?: string
  /** pairs of a chunk's number and its step */
  readonly changes?: readonly number[]
}

function takeChunks({ job, all, changes = [] }: ChunkNews): void {
  const steps = all === undefined ? chunks.steps : Uint8Array.from(atob(all), letter => letter.charCodeAt(0))
  for (let i = 0; i < changes.length; i += 2) steps[changes[i] ?? 0] = changes[i + 1] ?? 0
  chunks = { job, steps, version: chunks.version + 1 }
}

function sampleRate(): void {
  if (seen.line !== 'live') return
  const rate = [...seen.jobs.values()].reduce((sum, { run }) => sum + (run?.state === 'RUNNING' ? run.rate : 0), 0)
  const [times, rates] = seen.rates
  seen = {
    ...seen,
    rates: [
      [...times.slice(-MAX_RATES), Math.round(Date.now() / 1000)],
      [...rates.slice(-MAX_RATES), rate]
    ]
  }
  tell()
}
