import { useEffect, useSyncExternalStore } from 'react'
import type { MachineView } from '../coordinator/reports/views.ts'
import { events, isAway, isSignedOut, isUnknown, type LiveEvent } from './connection.ts'
import { type ListedJob, refresh } from './data.ts'

type Line = 'connecting' | 'live' | 'away'

interface Seen {
  readonly line: Line
  readonly jobs: ReadonlyMap<string, ListedJob>
  readonly machines: ReadonlyMap<string, MachineView> | undefined
  /** finished chunks a second of all jobs, with the time of each figure in seconds */
  readonly rates: readonly [times: readonly number[], rates: readonly number[]]
}

/** Each chunk of a job, as a byte: its place in `CHUNK_STEPS`. The bytes change in place; `version` tells when. */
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

/** Tells at most once a frame, however much comes in. */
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

/** The newest state of a job: what was asked for, with what came since. */
export function useLiveJob(asked: ListedJob | undefined): ListedJob | undefined {
  const { jobs } = useSeen()
  return asked === undefined ? undefined : { ...asked, ...jobs.get(asked.id) }
}

/**
 * Follows the node as long as this page is looked at. Hidden pages let go: a browser has few connections for all tabs.
 * @param job whose chunks are followed too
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
        // what changed while nothing was heard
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
        // the job in the address is not there; all else goes on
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
  // a job was removed, or one that does not run yet was made, changed or removed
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

/** Shortest time between two questions for the lists of jobs, however many begin and end, milliseconds. */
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
