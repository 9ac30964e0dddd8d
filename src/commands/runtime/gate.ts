import type { RunGate } from '../../model/task.ts'

export class SettableGate implements RunGate {
  isOpen = true
  readonly #listeners = new Set<() => void>()

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  set(isOpen: boolean): void {
    if (isOpen === this.isOpen) return
    this.isOpen = isOpen
    for (const listener of this.#listeners) listener()
  }
}
