import type { PermitAnswer } from '../../protocol/commands.ts'

export interface LockRequest {
  readonly seq: number
  /** set if the command is about to create this directory */
  readonly claimed?: string | undefined
}

interface Lock<Request> {
  holder: number
  /** the holder has created a directory of this name, and has not removed it */
  isOccupied: boolean
  waiting: Request[]
}

/**
 * The exclusive locks of a job's commands, by path. A command is known by its `seq`.
 *
 * Creating a directory takes its lock too. While the directory exists, other commands that would create it are told
 * that it is taken. Once it has been removed, they wait as for any lock.
 */
export class LockTable<Request extends LockRequest> {
  readonly #locks = new Map<string, Lock<Request>>()
  /** the locks under which a command has changed files */
  readonly #used = new Set<string>()
  readonly #onAnswer: (request: Request, grant: PermitAnswer) => void

  constructor(onAnswer: (request: Request, grant: PermitAnswer) => void) {
    this.#onAnswer = onAnswer
  }

  /**
   * Answers now or later. Returns the requests whose runs must end, because waiting would be a deadlock.
   * @param isPinned true for a command that cannot simply run again, which others therefore give way to
   */
  acquire(path: string, request: Request, isPinned: (seq: number) => boolean): readonly Request[] {
    const lock = this.#locks.getOrInsertComputed(path, () => ({ holder: request.seq, isOccupied: false, waiting: [] }))
    const mustWait = lock.holder !== request.seq && !(lock.isOccupied && request.claimed !== undefined)
    const isDeadlock = mustWait && this.#waitsFor(lock.holder, request.seq)
    if (isDeadlock && (!isPinned(request.seq) || this.#waitsFor(lock.holder, request.seq, isPinned))) return [request]
    const between = isDeadlock ? this.#waitingBetween(lock.holder, request.seq) : []
    lock.waiting.push(request)
    this.#answer(path, lock)
    return between.filter(({ seq }) => !isPinned(seq))
  }

  /** The holder has removed its directory, and keeps the lock until its changes are committed. */
  vacate(path: string, seq: number): void {
    const lock = this.#locks.get(path)
    if (lock?.holder === seq) lock.isOccupied = false
  }

  release(path: string, seq: number): void {
    const lock = this.#locks.get(path)
    if (lock?.holder !== seq) return
    const [next] = lock.waiting
    if (next === undefined) return void this.#locks.delete(path)
    lock.holder = next.seq
    lock.isOccupied = false
    this.#answer(path, lock)
  }

  #answer(path: string, lock: Lock<Request>): void {
    lock.isOccupied ||= lock.waiting.some(({ seq, claimed }) => seq === lock.holder && claimed !== undefined)
    for (const request of lock.waiting.splice(0)) {
      if (request.seq === lock.holder) this.#onAnswer(request, { isBehind: this.#used.has(path) })
      else if (lock.isOccupied && request.claimed !== undefined) this.#onAnswer(request, { isTaken: true })
      else lock.waiting.push(request)
    }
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

  /** One request of each command through which `waiter` waits for `target`. */
  #waitingBetween(waiter: number, target: number): readonly Request[] {
    const requests = [...this.#locks.values()].flatMap(({ waiting }) => waiting)
    const bySeq = new Map(requests.map(request => [request.seq, request]))
    return [...bySeq.values()].filter(({ seq }) => this.#waitsFor(waiter, seq) && this.#waitsFor(seq, target))
  }

  /** @param counts which commands' requests to follow */
  #waitsFor(waiter: number, target: number, counts: (seq: number) => boolean = () => true): boolean {
    const reached = new Set([waiter])
    for (const seq of reached)
      for (const { holder, waiting } of this.#locks.values())
        if (counts(seq) && waiting.some(request => request.seq === seq)) reached.add(holder)
    return reached.has(target)
  }
}
