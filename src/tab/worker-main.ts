// Entry point of /tab/worker.js, which runs in a dedicated Worker: its timers are not throttled in a hidden tab.
import type { TabChoices } from '../model/tab.ts'
import type { Logger } from '../util/logger.ts'
import { fencedWriter, openDatabase, Superseded } from './database.ts'
import { DownloadCache } from './files.ts'
import type { PostToPage } from './frame-runner.ts'
import { maxSlots } from './machine.ts'
import { tabFailureOf, type ToWorker, type WorkerSettings } from './messages.ts'
import { openPlatforms } from './platforms.ts'
import { startTabWorker, type TabWorker } from './tab-worker.ts'

/** The share of the loading time that the downloads are taken to have. Python's snapshot takes the rest. */
const DOWNLOAD_SHARE = 0.8

const post: PostToPage = (message, transfer = []) => postMessage(message, { transfer })
// eslint-disable-next-line no-console
const log: Logger = { debug: () => undefined, info: console.info, warn: console.warn, error: console.error }

let worker: TabWorker | undefined
/** set if the volunteer has changed them since the start */
let choices: TabChoices | undefined

function end(error?: unknown): void {
  const isClean = error === undefined || error instanceof Superseded
  post({ kind: 'end', ...(isClean ? {} : { failure: tabFailureOf(error) }) })
}

let percent = -1

function reportProgress(share: number): void {
  const before = percent
  percent = Math.floor(100 * DOWNLOAD_SHARE * share)
  if (percent !== before) post({ kind: 'status', status: { state: 'loading', progress: percent / 100 } })
}

async function start(settings: WorkerSettings): Promise<void> {
  reportProgress(0)
  const database = await openDatabase()
  const cache = new DownloadCache(database, settings, reportProgress)
  worker = await startTabWorker({
    settings,
    database,
    write: fencedWriter(database, settings.token, end),
    platforms: await openPlatforms(cache, post, maxSlots(), new AbortController().signal),
    log,
    onStatus: status => post({ kind: 'status', status }),
    onFatal: end
  })
  worker.choose(choices ?? settings.choices)
}

addEventListener('message', ({ data }: MessageEvent<ToWorker>) => {
  if (data.kind === 'start') start(data.settings).catch(end)
  else if (data.kind === 'stop') Promise.resolve(worker?.stop()).then(() => end(), end)
  else {
    choices = data.choices
    worker?.choose(choices)
  }
})
