import { chmod, mkdir, readFile, rmdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { EngineInfo } from './engine.ts'

/** Where an engine that manages control groups itself puts that of a container, but for its id. */
const GROUPS = { docker: 'docker/', podman: 'libpod_parent/libpod-' } as const

/**
 * Holds what waits in the sockets of containers to their memory. The first version of control groups counts it apart,
 * and only in a group that had a limit for it when the socket was made. No engine sets one. So the group of a container
 * is made here first, which only root may do, and the engine then uses it.
 */
export class SocketLimits {
  readonly #prefix: string
  /** undefined until the first container has started, which is that of the self-test */
  #canBeSet: boolean | undefined
  readonly #isNeeded: boolean

  constructor({ name, cgroupVersion }: EngineInfo) {
    this.#prefix = `/sys/fs/cgroup/memory/${GROUPS[name]}`
    this.#isNeeded = cgroupVersion === 1
  }

  get hold(): boolean {
    return !this.#isNeeded || this.#canBeSet === true
  }

  /** Has `start` start a container with this limit, where it can have one. */
  async around<T>(id: string, bytes: number, start: () => Promise<T>): Promise<T> {
    if (!this.#isNeeded || this.#canBeSet === false) return await start()
    const group = this.#prefix + id
    try {
      await limitSockets(group, bytes).catch((error: unknown) => {
        // the containers of strangers were taken because it could be set
        if (this.#canBeSet === true) throw error
        this.#canBeSet = false
      })
      const started = await start()
      this.#canBeSet ??= await isTaken(group, bytes)
      return started
    } finally {
      // the kernel refuses this while a container is in it, and then the engine removes it
      await rmdir(group).catch(() => undefined)
    }
  }
}

async function limitSockets(group: string, bytes: number): Promise<void> {
  await mkdir(group, { recursive: true })
  // a container reads its limits there
  await chmod(group, 0o755)
  await writeFile(join(group, 'memory.kmem.tcp.limit_in_bytes'), String(bytes), { flag: 'r+' })
}

/** Whether the engine has set its own limit there, or removed the group with a short container. */
async function isTaken(group: string, bytes: number): Promise<boolean> {
  const limit = await readFile(join(group, 'memory.limit_in_bytes'), 'utf8').catch(() => String(bytes))
  return Number(limit) === bytes
}
