import { once } from 'node:events'
import { pinRuntimes } from '../runtime/sandbox/runtime.ts'
import { errorMessage } from '../model/errors.ts'
import { limitHelperThreads } from '../util/v8-flags.ts'

/** Makes new files private to this user and disables the inspector signal. */
export function hardenProcess(): void {
  process.umask(0o077)
  // without a listener, SIGUSR1 opens Node's unauthenticated inspector
  process.on('SIGUSR1', () => undefined)
}

interface RunningNode {
  /** resolves on a fatal error */
  readonly failed: Promise<Error>
  /** message printed on a stop signal */
  readonly stopping: string
  readonly say: (text: string) => void
  readonly close: (hurry: AbortSignal) => Promise<void>
}

/** Long enough to stay out of the way of the command that started the node. */
const PIN_RUNTIMES_AFTER_MS = 3000

/** For the command to print its error and set the exit code. */
const EXIT_MS = 10

/** Keeps a node running until a stop signal or a fatal error. */
export async function serveUntilStopped(node: RunningNode): Promise<void> {
  const { stopped, hurry } = superviseProcess(node.say)
  // a failure recurs in the runtime's self-test, which reports it
  setTimeout(
    () => void pinRuntimes(text => process.stderr.write(`${text}\n`)).catch(() => undefined),
    PIN_RUNTIMES_AFTER_MS
  ).unref()
  const end = await Promise.race([stopped, node.failed])
  if (end === undefined) node.say(node.stopping)
  await node.close(hurry)
  exitSoon()
  if (end !== undefined) throw end
}

/** Installs a node's signal and error handlers. `stopped` resolves at the first stop signal, `hurry` at the second. */
export function superviseProcess(say: RunningNode['say']): { stopped: Promise<undefined>; hurry: AbortSignal } {
  limitHelperThreads()
  surviveUncaughtErrors(say)
  // sandboxes do not get the signal, and would run on without their limits
  process.on('SIGTSTP', () =>
    say('cannot suspend a node that supervises apps: Ctrl-C stops it, and "nightshift node pause" pauses a worker')
  )
  const hurry = new AbortController()
  return { stopped: stopSignal(hurry), hurry: hurry.signal }
}

/** libp2p leaves a timer that would delay the exit by a second. */
export function exitSoon(): void {
  setTimeout(() => process.exit(), EXIT_MS).unref()
}

/** Caps logging of uncaught errors, so that a peer who can trigger one cannot flood the log. */
const MAX_LOGGED_UNCAUGHT_ERRORS = 100

/**
 * Libraries throw outside any handler, sometimes on an untrusted peer's message, which must not crash the node. State
 * stays consistent: errors in a turn or the database arrive through `failed`.
 */
function surviveUncaughtErrors(say: RunningNode['say']): void {
  let count = 0
  process.on('uncaughtException', error => {
    if (++count > MAX_LOGGED_UNCAUGHT_ERRORS) return
    const stack = (error instanceof Error ? error.stack : undefined) ?? errorMessage(error)
    say(`uncaught error, the node keeps running; please report it: ${stack.slice(0, 2000)}`)
  })
}

/** Grace period after a second signal, to kill tasks and close files. */
const FORCED_EXIT_MS = 5000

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
        setTimeout(exitNow, FORCED_EXIT_MS).unref()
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
 * Makes a test node exit with its parent, even during startup. The pipe closes however the parent dies, and is unref'd
 * so that it does not keep this process alive.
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

/** Whether a command such as `up` has started this node, to leave it running. */
export function isBackgroundNode({ exitWithParent }: { readonly exitWithParent?: boolean }): boolean {
  return process.send !== undefined && exitWithParent !== true
}

/** Resolves at the parent's first message. Exits if the parent goes away before that. */
export async function waitForParent(): Promise<void> {
  if (!process.connected) exitNow()
  process.once('disconnect', exitNow)
  await once(process, 'message')
  process.off('disconnect', exitNow)
}
