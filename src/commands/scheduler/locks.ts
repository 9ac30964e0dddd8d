interface Lock<Request> {
  holder: number
  waiting: Request[]
}

/** The exclusive locks of a job's commands, by path. A command is known by its `seq`. */
export class LockTable<Request extends { readonly seq: number }> {
  readonly #locks = new Map<string, Lock<Request>>()
  /** the locks under which a command has changed files */
  readonly #used = new Set<string>()
  readonly #onGrant: (request: Request, isBehind: boolean) => void

  constructor(onGrant: (request: Request, isBehind: boolean) => void) {
    this.#onGrant = onGrant
  }

  /** Grants the lock now or later. Returns false if waiting for it would be a deadlock. */
  acquire(path: string, request: Request): boolean {
    const lock = this.#locks.get(path) ?? { holder: request.seq, waiting: [] }
    this.#locks.set(path, lock)
    if (lock.holder === request.seq) this.#onGrant(request, this.#used.has(path))
    else if (this.#waitsFor(lock.holder, request.seq)) return false
    else lock.waiting.push(request)
    return true
  }

  release(path: string, seq: number): void {
    const lock = this.#locks.get(path)
    if (lock?.holder !== seq) return
    const [next] = lock.waiting
    if (next === undefined) return void this.#locks.delete(path)
    lock.holder = next.seq
    for (const request of lock.waiting) if (request.seq === next.seq) this.#onGrant(request, this.#used.has(path))
    lock.waiting = lock.waiting.filter(request => request.seq !== next.seq)
  }

  /** Also withdraws the command's requests. */
  releaseAll(seq: number): void {
    for (const [path, lock] of this.#locks) {
      lock.waiting = lock.waiting.filter(request => request.seq !== seq)
      this.release(path, seq)
    }
  }

  /** Later holders of this command's locks must see its changes. */
  markUsed(seq: number): void {
    for (const [path, { holder }] of this.#locks) if (holder === seq) this.#used.add(path)
  }

  #waitsFor(waiter: number, target: number): boolean {
    const reached = new Set([waiter])
    for (const seq of reached)
      for (const { holder, waiting } of this.#locks.values())
        if (waiting.some(request => request.seq === seq)) reached.add(holder)
    return reached.has(target)
  }
}
