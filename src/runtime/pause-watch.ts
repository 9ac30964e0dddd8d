import type { RunGate } from '../model/task.ts'

/** Duty cycles and CPU throttling close a gate for less than this. */
const MIN_PAUSE_MS = 2000

/** Reports when a gate has stayed closed for a while, and when it opens again. Returns a function that stops it. */
export function watchPauses(gate: RunGate, onChange: (isPaused: boolean) => void): () => void {
  let timer: NodeJS.Timeout | undefined
  let isPaused = false
  const report = (value: boolean): void => {
    if (value !== isPaused) onChange(value)
    isPaused = value
  }
  const unsubscribe = gate.onChange(() => {
    if (!gate.isOpen) {
      timer ??= setTimeout(() => report(true), MIN_PAUSE_MS)
      return
    }
    clearTimeout(timer)
    timer = undefined
    report(false)
  })
  return () => {
    unsubscribe()
    clearTimeout(timer)
  }
}
