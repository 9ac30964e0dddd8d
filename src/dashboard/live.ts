import { useEffect, useSyncExternalStore } from 'react'
import type { MachineView } from '../coordinator/reports/views.ts'
import { events, isNodeUnreachable, isSignedOut, isNotFoundError, type LiveEvent } from './connection.ts'
import { type ListedJob, refresh } from './data.ts'

type ConnectionState = 'connecting' | 'live' | 'away'

interface LiveState {
  readonly line: ConnectionState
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

let liveState: LiveState = { line: 'connecting', jobs: new Map(), machines: undefined, rates: [[], []] }
let chunks: ChunkSteps = { job: '', steps: new Uint8Array(), version: 0 }
const listeners = new Set<() => void>()
let isNotifyPending = false
let nameCounts = new Map<string, number>()

/** Notifies listeners, throttled to about once per frame. */
function notify(): void {
  if (isNotifyPending) return
  isNotifyPending = true
  setTimeout(() => {
    isNotifyPending = false
    for (const listener of listeners) listener()
  }, 30)
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener)
  return () => listeners.delete(listener)
}

export const useLiveState = (): LiveState => useSyncExternalStore(subscribe, () => liveState)
export const useChunkSteps = (): ChunkSteps => useSyncExternalStore(subscribe, () => chunks)

/** Whether several machines have this name. */
export const isSharedName = (name: string): boolean => (nameCounts.get(name) ?? 0) > 1

export function useLiveJob(fetched: ListedJob | undefined): ListedJob | undefined {
  const { jobs } = useLiveState()
  return fetched === undefined ? undefined : { ...fetched, ...jobs.get(fetched.id) }
}

/**
 * Subscribes to live updates while the tab is visible. Hidden tabs disconnect, since all tabs share the browser's few
 * connections per origin.
 * @param job also follow this job's chunks
 */
export function useLiveUpdates(path: string | undefined, job?: string): void {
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
        const wasAway = liveState.line === 'away'
        liveState = { ...liveState, line: 'live' }
        notify()
        // Catch up on changes missed while disconnected.
        if (wasAway) void refresh('/v1/')
      }
      for await (const event of events(from, signal, opened)) applyEvent(event)
    } catch (error) {
      if (signal.aborted) return
      if (isSignedOut(error)) {
        await refresh('/v1/auth/user')
        return
      }
      if (isNotFoundError(error) && from.includes('?')) {
        // The job in the URL does not exist; subscribe without it.
        from = from.split('?', 1)[0] ?? ''
        continue
      }
      if (isNodeUnreachable(error) || liveState.line === 'live') liveState = { ...liveState, line: 'away' }
      notify()
    }
    await new Promise(resolve => setTimeout(resolve, RETRY_MS))
  }
}

function applyEvent({ event, data }: LiveEvent): void {
  if (event === 'jobs') applyJobs(data as readonly ListedJob[])
  // A job was removed, or a draft was created, changed or removed.
  if (event === 'lists') refreshJobs()
  if (event === 'machines') applyMachines(data as { changed: readonly MachineView[]; gone: readonly string[] })
  if (event === 'chunks') applyChunks(data as ChunkUpdate)
  notify()
}

function applyJobs(updates: readonly ListedJob[]): void {
  const isNew = updates.some(job => !liveState.jobs.has(job.id) || liveState.jobs.get(job.id)?.state !== job.state)
  liveState = { ...liveState, jobs: new Map([...liveState.jobs, ...updates.map(job => [job.id, job] as const)]) }
  if (isNew) refreshJobs()
}

/** Minimum interval between refetches of job lists. */
const LISTS_MS = 2000
let refreshedAt = 0
let refreshTimer: ReturnType<typeof setTimeout> | undefined

function refreshJobs(): void {
  refreshTimer ??= setTimeout(
    () => {
      refreshTimer = undefined
      refreshedAt = Date.now()
      void refresh('/v1/computing/jobs')
    },
    Math.max(0, refreshedAt + LISTS_MS - Date.now())
  )
}

function applyMachines({ changed, gone }: { changed: readonly MachineView[]; gone: readonly string[] }): void {
  const machines = new Map([...(liveState.machines ?? []), ...changed.map(machine => [machine.peer, machine] as const)])
  for (const peer of gone) machines.delete(peer)
  nameCounts = new Map()
  for (const { name } of machines.values()) nameCounts.set(name, (nameCounts.get(name) ?? 0) + 1)
  liveState = { ...liveState, machines }
}

interface ChunkUpdate {
  readonly job: string
  /** every chunk, in base64 */
  readonly all?: string
  /** pairs of a chunk's number and its step */
  readonly changes?: readonly number[]
}

function applyChunks({ job, all, changes = [] }: ChunkUpdate): void {
  const steps = all === undefined ? chunks.steps : Uint8Array.from(atob(all), letter => letter.charCodeAt(0))
  for (let i = 0; i < changes.length; i += 2) steps[changes[i] ?? 0] = changes[i + 1] ?? 0
  chunks = { job, steps, version: chunks.version + 1 }
}

function sampleRate(): void {
  if (liveState.line !== 'live') return
  const rate = [...liveState.jobs.values()].reduce((sum, { run }) => sum + (run?.state === 'RUNNING' ? run.rate : 0), 0)
  const [times, rates] = liveState.rates
  liveState = {
    ...liveState,
    rates: [
      [...times.slice(-MAX_RATES), Math.round(Date.now() / 1000)],
      [...rates.slice(-MAX_RATES), rate]
    ]
  }
  notify()
}
