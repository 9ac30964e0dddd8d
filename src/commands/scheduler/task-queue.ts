import type { CommandTask } from './task.ts'

export class TaskQueue {
  /** retried, given back or stranded; these go first */
  requeued: CommandTask[] = []
  /** the others, as two stacks */
  #incoming: CommandTask[] = []
  #fresh: CommandTask[] = []

  get size(): number {
    return this.#incoming.length + this.#fresh.length + this.requeued.length
  }

  push(task: CommandTask): void {
    this.#incoming.push(task)
  }

  /** Takes the first requeued command that `isSuitable` accepts. */
  takeRequeued(isSuitable: (task: CommandTask) => boolean): CommandTask | undefined {
    const index = this.requeued.findIndex(isSuitable)
    return index < 0 ? undefined : this.requeued.splice(index, 1)[0]
  }

  takeFresh(): CommandTask | undefined {
    if (this.#fresh.length === 0) this.#fresh = this.#incoming.splice(0).reverse()
    return this.#fresh.pop()
  }

  takeAll(): CommandTask[] {
    return [this.#incoming, this.#fresh, this.requeued].flatMap(part => part.splice(0))
  }

  /** Removes the commands that have been finished or adopted while they waited. */
  prune(): void {
    this.#incoming = this.#incoming.filter(({ isWaiting }) => isWaiting)
    this.#fresh = this.#fresh.filter(({ isWaiting }) => isWaiting)
    this.requeued = this.requeued.filter(({ isWaiting }) => isWaiting)
  }
}
