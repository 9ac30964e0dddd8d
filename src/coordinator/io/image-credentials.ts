import { readFile } from 'node:fs/promises'
import { replaceFile } from '../../fs/replace-file.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Credentials } from '../../runtime/images/registry.ts'
import { ignoreMissing } from '../../util/fallible.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'

/** Logins per member; the oldest are evicted. Every job with a private image reads all of them. */
const MAX_LOGINS = 100

/**
 * Registry logins for private images, keyed by block hash and, for members, by user. The file is readable only by its
 * owner, and logins are sent only to registries.
 */
export class ImageCredentials {
  readonly #path: string
  readonly #maxLogins: number
  readonly #mutex = createSemaphore(1)

  constructor(path: string, maxLogins = MAX_LOGINS) {
    this.#path = path
    this.#maxLogins = maxLogins
  }

  /** The user's own login, else the owner's, else that of somebody who pushed the block. */
  async get(blockHash: string, user: string): Promise<Credentials | undefined> {
    const all = await this.#read()
    const [, others] = Object.entries(all).find(([key]) => key.startsWith(`${blockHash}/`)) ?? []
    return all[`${blockHash}/${user}`] ?? all[blockHash] ?? others
  }

  /**
   * Stores only these two fields, since a request may carry megabytes of others.
   * @param by the user who supplied the login; default: the owner
   */
  async set(blockHash: string, { username, token }: Credentials, by?: string): Promise<void> {
    const key = by === undefined ? blockHash : `${blockHash}/${by}`
    await this.#mutex(async () => {
      const others = Object.entries(await this.#read()).filter(([it]) => it !== key)
      const theirs = others.filter(([it]) => by !== undefined && it.endsWith(`/${by}`))
      const old = new Set(theirs.slice(0, Math.max(0, theirs.length + 1 - this.#maxLogins)))
      const kept = others.filter(login => !old.has(login))
      await replaceFile(this.#path, JSON.stringify(Object.fromEntries([...kept, [key, { username, token }]])))
    })
  }

  async #read(): Promise<Record<string, Credentials>> {
    const text = await readFile(this.#path, 'utf8').catch(ignoreMissing)
    if (text === undefined) return {}
    try {
      return JSON.parse(text) as Record<string, Credentials>
    } catch {
      // the parser's own message would quote the file
      throw new NightshiftError('NS_E_DATA_CORRUPT', `${this.#path} is damaged`, {
        remedy: 'remove it and push the blocks with private images again'
      })
    }
  }
}
