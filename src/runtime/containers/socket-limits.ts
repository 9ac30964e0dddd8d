import { chmod, readFile, rmdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { EngineInfo } from './engine.ts'
import { makeDirectories } from '../../fs/make-directories.ts'

/** Prefix of a container's cgroup under the cgroupfs driver. */
const GROUPS = { docker: 'docker/', podman: 'libpod_parent/libpod-' } as const

/**
 * Limits containers' socket buffer memory. cgroup v1 accounts for it separately, and only if a limit was set before
 * the socket was created. No engine sets one, so we pre-create the container's cgroup, which requires root.
 */
export class SocketLimits {
  readonly #prefix: string
  /** undefined until the self-test container has started */
  #canBeSet: boolean | undefined
  readonly #isNeeded: boolean

  constructor({ name, cgroupVersion }: EngineInfo) {
    this.#prefix = `/sys/fs/cgroup/memory/${GROUPS[name]}`
    this.#isNeeded = cgroupVersion === 1
  }

  get isEnforced(): boolean {
    return !this.#isNeeded || this.#canBeSet === true
  }

  /** Calls `start` with the limit in place, if supported. */
  async around<T>(id: string, bytes: number, start: () => Promise<T>): Promise<T> {
    if (!this.#isNeeded || this.#canBeSet === false) return await start()
    const group = this.#prefix + id
    try {
      await limitSockets(group, bytes).catch((error: unknown) => {
        // untrusted containers were accepted on the strength of this limit
        if (this.#canBeSet === true) throw error
        this.#canBeSet = false
      })
      const started = await start()
      this.#canBeSet ??= await isAdopted(group, bytes)
      return started
    } finally {
      // fails while the container is in the cgroup; the engine then removes it later
      await rmdir(group).catch(() => undefined)
    }
  }
}

async function limitSockets(group: string, bytes: number): Promise<void> {
  makeDirectories(group)
  // a container reads its limits there
  await chmod(group, 0o755)
  await writeFile(join(group, 'memory.kmem.tcp.limit_in_bytes'), String(bytes), { flag: 'r+' })
}

/** Whether the engine adopted the cgroup: it set its limit there, or removed it after a short-lived container. */
async function isAdopted(group: string, bytes: number): Promise<boolean> {
  const limit = await readFile(join(group, 'memory.limit_in_bytes'), 'utf8').catch(() => String(bytes))
  return Number(limit) === bytes
}
