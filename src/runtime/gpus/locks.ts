import { randomUUID } from 'node:crypto'
import { mkdirSync, readdirSync, unlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { HOST_TAG } from '../../fs/scratch-directory.ts'
import { isAlive, processMark } from '../processes.ts'
import { orUndefined } from '../../util/fallible.ts'

/**
 * File-based GPU locks shared by one user's nodes on a machine. A claim becomes a lock if no other node holds it once
 * it is written, and expires with its process. Without a writable directory, nodes do not coordinate.
 */
export class GpuLocks {
  readonly #directory: string
  readonly #owner = `${processMark() ?? `${process.pid}-0`}.${randomUUID()}`

  constructor(root: string) {
    this.#directory = join(root, HOST_TAG)
  }

  /** Takes all or none. Two nodes that try at the same moment may both fail. */
  tryLock(names: readonly string[]): boolean {
    for (const name of names) this.claim(name)
    const taken = this.claimedByOthers()
    if (!names.some(name => taken.has(name))) return true
    for (const name of names) this.release(name)
    return false
  }

  claim(name: string): void {
    orUndefined(() => {
      mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
      writeFileSync(this.#pathOf(name), '')
    })
  }

  release(name: string): void {
    orUndefined(() => unlinkSync(this.#pathOf(name)))
  }

  claimedByOthers(): ReadonlySet<string> {
    const names = new Set<string>()
    for (const file of orUndefined(() => readdirSync(this.#directory)) ?? []) {
      if (file.startsWith(this.#owner)) continue
      const [mark = '', , name = ''] = file.split('.')
      if (isAlive(mark)) names.add(name)
      else orUndefined(() => unlinkSync(join(this.#directory, file)))
    }
    return names
  }

  #pathOf(name: string): string {
    return join(this.#directory, `${this.#owner}.${name}`)
  }
}
