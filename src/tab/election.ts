// Tabs of one browser share a key, so only one may lend. Web Locks would do, but plain HTTP has none, and a frozen tab
// keeps its lock. Instead the database names the holder, and a tab replaces a holder that does not answer.
import { delay } from '#timers'
import { type TabDatabase, storageError } from './database.ts'

const CHANNEL = 'nightshift-election'
/** How long a holder may take to answer: at first, and once it has answered. */
const [FIRST_PATIENCE_MS, PATIENCE_MS] = [1000, 5000]
const POLL_MS = 1000

interface Note {
  readonly kind: 'asking' | 'present' | 'elected'
  readonly token: string
}

export interface Term {
  /** see `fencedWriter` */
  readonly token: string
  /** aborts when another tab has taken over */
  readonly lost: AbortSignal
  /** Stops answering, which Chromium lets even a frozen page do. Another tab then takes over after a while. */
  readonly fallSilent: () => void
  /** Lets a waiting tab take over at once. */
  readonly resign: () => Promise<void>
}

/**
 * Resolves when this tab is the holder.
 * @param onWait is called whenever another tab turns out to be it
 * @throws when the signal aborts
 */
export async function elect(database: TabDatabase, onWait: () => void, signal: AbortSignal): Promise<Term> {
  const token = crypto.getRandomValues(new Uint32Array(4)).join('-')
  const channel = new BroadcastChannel(CHANNEL)
  const send = (note: Note): void => channel.postMessage(note)
  const lost = new AbortController()
  let present: string | undefined
  let isHolder = false
  channel.onmessage = ({ data }: MessageEvent<Note>) => {
    if (data.kind === 'asking' && data.token === token) send({ kind: 'present', token })
    if (data.kind === 'present') present = data.token
    if (data.kind === 'elected' && isHolder) lost.abort()
  }
  const answers = async (holder: string, patienceMs: number): Promise<boolean> => {
    present = undefined
    send({ kind: 'asking', token: holder })
    for (let ms = 0; ms < patienceMs && present !== holder; ms += 250) await delay(250, signal)
    return present === holder
  }
  try {
    for (let patienceMs = FIRST_PATIENCE_MS; ; patienceMs = PATIENCE_MS) {
      const holder = await database.get('meta', 'holder')
      if (holder !== undefined && (await answers(holder, patienceMs))) {
        onWait()
        await delay(POLL_MS, signal)
      } else if (await replaceHolder(database, holder, token)) break
    }
  } catch (error) {
    channel.close()
    throw signal.aborted ? error : storageError(error)
  }
  isHolder = true
  send({ kind: 'elected', token })
  const resign = async (): Promise<void> => {
    channel.close()
    // without storage there is nothing to hand over
    await replaceHolder(database, token, undefined).catch(() => false)
  }
  return { token, lost: lost.signal, fallSilent: () => channel.close(), resign }
}

/** Compare and swap. */
async function replaceHolder(
  database: TabDatabase,
  from: string | undefined,
  to: string | undefined
): Promise<boolean> {
  const { store, done } = database.transaction('meta', 'readwrite')
  const isCurrent = (await store.get('holder')) === from
  if (isCurrent) await (to === undefined ? store.delete('holder') : store.put(to, 'holder'))
  await done
  return isCurrent
}
