import { once } from 'node:events'
import { pinRuntimes } from '../runtime/sandbox/runtime.ts'
import { errorMessage } from '../model/errors.ts'
import { limitInlining } from '../util/v8-flags.ts'

/** Other users of the machine read nothing that this process writes, and no program gets to debug it. */
export function closeToOthers(): void {
  process.umask(0o077)
  // without a listener, Node opens its debugger at this signal, to everything that can reach this machine
  process.on('SIGUSR1', () => undefined)
}

interface RunningNode {
  /** resolves when the node cannot go on */
  readonly failed: Promise<Error>
  /** said when the node is told to stop */
  readonly stopping: string
  readonly say: (text: string) => void
  readonly close: (hurry: AbortSignal) => Promise<void>
}

/** Long enough to stay out of the way of the command that started the node. */
const PIN_RUNTIMES_AFTER_MS = 3000

/** For the command to print its error and set the exit code. */
const EXIT_MS = 10

/** Keeps a node running until it is told to stop, or fails. */
export async function serveUntilStopped(node: RunningNode): Promise<void> {
  limitInlining()
  const hurry = new AbortController()
  outliveStrayErrors(node)
  // a failure recurs in the runtime's self-test, which reports it
  setTimeout(() => void pinRuntimes(console.warn).catch(() => undefined), PIN_RUNTIMES_AFTER_MS).unref()
  // sandboxes do not get the signal, and would run on without their limits
  process.on('SIGTSTP', () =>
    node.say(
      'the node goes on, as it has to watch its apps: Ctrl-C stops it, and "nightshift node pause" pauses a worker'
    )
  )
  const end = await Promise.race([stopSignal(hurry), node.failed])
  if (end === undefined) node.say(node.stopping)
  await node.close(hurry.signal)
  // libp2p leaves a timer that would delay the exit by a second
  setTimeout(() => process.exit(), EXIT_MS).unref()
  if (end !== undefined) throw end
}

/** Stray errors that are told of; a stranger who has found one could fill the log. */
const MOST_STRAY = 100

/**
 * Libraries throw where nothing can catch it, and a stranger's message can be the cause. That must not end the node.
 * Its state is safe: an error in a turn, or of the database, comes as `failed`.
 */
function outliveStrayErrors(node: RunningNode): void {
  let count = 0
  process.on('uncaughtException', error => {
    if (++count > MOST_STRAY) return
    const stack = (error instanceof Error ? error.stack : undefined) ?? errorMessage(error)
    node.say(`a defect, which the node outlives; please report it: ${stack.slice(0, 2000)}`)
  })
}

/** After a second signal the node has this long to end its tasks and to close its files. */
const HURRY_MS = 5000

/** Resolves at the first signal. A second one aborts `hurry`, a third ends the process. */
async function stopSignal(hurry: AbortController): Promise<undefined> {
  await new Promise<void>(resolve => {
    let signals = 0
    const onSignal = (): void => {
      signals++
      if (signals === 1) resolve()
      else if (signals > 2) exitNow()
      else {
        hurry.abort()
        setTimeout(exitNow, HURRY_MS).unref()
      }
    }
    process.on('SIGINT', onSignal)
    process.on('SIGTERM', onSignal)
  })
}

function exitNow(): void {
  process.exit(1)
}

/**
 * Lets a node of a test end with the process that started it, from its first moment on. The pipe from the parent closes
 * when the parent is gone, however it ended. Watching it keeps no process alive.
 */
export function followParent({ exitWithParent }: { readonly exitWithParent?: boolean }): void {
  if (exitWithParent !== true) return
  if (process.send !== undefined) {
    if (!process.connected) exitNow()
    process.once('disconnect', exitNow)
    process.channel?.unref()
    return
  }
  process.stdin.once('end', exitNow).once('close', exitNow).resume()
  if ('unref' in process.stdin) process.stdin.unref()
}

/** Resolves at the parent's first message. Exits if the parent goes away before that. */
export async function waitForParent(): Promise<void> {
  if (!process.connected) exitNow()
  process.once('disconnect', exitNow)
  await once(process, 'message')
  process.off('disconnect', exitNow)
}
