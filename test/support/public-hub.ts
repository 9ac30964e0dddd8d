import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { selfSignedCertificate } from './certificate.ts'
import type { UserMachines } from './user-machines.ts'

/** Outside the machines' own subnet, which they would take for their campus. It exists only in their namespaces. */
const ADDRESS = '11.44.0.1'
const HOST = 'host99'

/** A model hub at a public address, on a machine of its own. */
export class PublicHub implements Disposable {
  readonly url = `https://${ADDRESS}`
  /** has each model in OWNER/NAME */
  readonly dir: string
  /** for a shell whose nodes are to trust the hub */
  readonly env: string
  readonly #machines: UserMachines
  #server: ChildProcess | undefined

  private constructor(machines: UserMachines) {
    this.#machines = machines
    this.dir = machines.path('..', HOST, 'models')
    this.env = `export NODE_EXTRA_CA_CERTS=${this.#pem} HF_ENDPOINT=${this.url}`
  }

  static async start(machines: UserMachines): Promise<PublicHub> {
    const hub = new PublicHub(machines)
    await machines.addMachine(HOST)
    await mkdir(hub.dir)
    await writeFile(hub.#pem, selfSignedCertificate(ADDRESS), { mode: 0o644 })
    hub.#ip(HOST, `address add ${ADDRESS}/32 dev lo`)
    const [program = '', ...args] = machines.internet.on(HOST)
    const script = join(import.meta.dirname, 'hub-server.mjs')
    const server = spawn(program, [...args, process.execPath, script, hub.dir, hub.#pem, ADDRESS], {
      stdio: ['ignore', 'pipe', 'inherit']
    })
    hub.#server = server
    await once(server.stdout, 'data')
    return hub
  }

  /** Gives a machine a route to it. */
  connect(name: string): void {
    this.#ip(name, `route add ${ADDRESS} via ${this.#machines.ipOf(HOST)}`)
  }

  [Symbol.dispose](): void {
    this.#server?.kill()
  }

  get #pem(): string {
    return this.#machines.path('..', HOST, 'hub.pem')
  }

  #ip(name: string, line: string): void {
    const [program = '', ...args] = [...this.#machines.internet.on(name), 'ip', ...line.split(' ')]
    execFileSync(program, args)
  }
}
