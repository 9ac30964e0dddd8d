import type { RunGate } from '../../model/task.ts'

/** Resolves when the gate is open. Rejects with the signal's reason if that aborts first. */
export async function waitForGate(gate: RunGate, signal: AbortSignal): Promise<void> {
  while (!gate.isOpen) {
    signal.throwIfAborted()
    await new Promise<void>(resolve => {
      const done = (): void => {
        leave()
        signal.removeEventListener('abort', done)
        resolve()
      }
      const leave = gate.onChange(done)
      signal.addEventListener('abort', done, { once: true })
    })
  }
  signal.throwIfAborted()
}
