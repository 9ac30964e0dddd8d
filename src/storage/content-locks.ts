/** Protects blobs from deletion while in use. Lock first, then check existence, to avoid a TOCTOU race. */
export class ContentLocks {
  readonly #byOwner = new Map<unknown, Set<string>>()
  /** lock count per hash */
  readonly #owners = new Map<string, number>()
  readonly #deleting = new Map<string, Promise<void>>()

  /** Resolves once any deletion in progress has finished. Check existence only afterwards. */
  async lock(owner: unknown, sha256: string): Promise<void> {
    const locked = this.#byOwner.get(owner) ?? new Set()
    this.#byOwner.set(owner, locked)
    if (!locked.has(sha256)) {
      locked.add(sha256)
      this.#owners.set(sha256, (this.#owners.get(sha256) ?? 0) + 1)
    }
    await this.deletionEnded(sha256)
  }

  /** Resolves once this content is not being deleted. */
  async deletionEnded(sha256: string): Promise<void> {
    await this.#deleting.get(sha256)
  }

  lockedBy(owner: unknown): readonly string[] {
    return [...(this.#byOwner.get(owner) ?? [])]
  }

  /** Releases an owner's locks; all by default. */
  unlock(owner: unknown, hashes?: Iterable<string>): void {
    const locked = this.#byOwner.get(owner) ?? new Set()
    for (const sha256 of hashes ?? locked) {
      if (!locked.delete(sha256)) continue
      const left = (this.#owners.get(sha256) ?? 1) - 1
      if (left === 0) this.#owners.delete(sha256)
      else this.#owners.set(sha256, left)
    }
    if (locked.size === 0) this.#byOwner.delete(owner)
  }

  isLocked(sha256: string): boolean {
    return this.#owners.has(sha256)
  }

  /** Deletes content unless it is locked. Rejects as `remove` does. */
  async delete(sha256: string, remove: (sha256: string) => Promise<void>): Promise<void> {
    if (this.isLocked(sha256) || this.#deleting.has(sha256)) return
    const done = remove(sha256).finally(() => this.#deleting.delete(sha256))
    this.#deleting.set(
      sha256,
      done.catch(() => undefined)
    )
    await done
  }
}
