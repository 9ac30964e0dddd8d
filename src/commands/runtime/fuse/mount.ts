import { text } from 'node:stream/consumers'
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import type { Duplex } from 'node:stream'
import { cachedProgramSource } from '../../../util/program-files.ts'
import { findPerl } from '../launcher.ts'
import { SYSCALLS } from '../syscalls.ts'
import { type FuseRequest, initReply, OPCODE, parseFuseRequest, replyHeader } from './messages.ts'

const [MS_RDONLY, MS_NOSUID, MS_NODEV] = [1, 2, 4]
/** Ubuntu's AppArmor rules grant user namespaces per program, and bubblewrap is the one that has a profile. */
const NAMESPACE_ARGS = ['--unshare-user', '--uid', '0', '--gid', '0', '--cap-add', 'ALL', '--dev-bind', '/', '/']

/** A FUSE mount in a user namespace of its own, which needs neither root nor `fusermount`. */
export class FuseMount {
  readonly path: string
  /** resolves once it is mounted, and rejects with the reason if it cannot be */
  readonly opened: Promise<void>
  isClosed = false
  readonly #child: ChildProcessWithoutNullStreams
  readonly #invalidations: Duplex
  readonly #closed: Promise<void>
  readonly #unconfirmed: { readonly count: number; readonly resolve: () => void }[] = []
  #relayPid = 0
  #sentCount = 0
  #confirmedCount = 0

  constructor(path: string, isReadOnly: boolean, onRequest: (request: FuseRequest) => void) {
    this.path = path
    const flags = MS_NOSUID | MS_NODEV | (isReadOnly ? MS_RDONLY : 0)
    const relay = [findPerl() ?? 'perl', '-e', 'eval $ENV{RELAY}; die $@', String(SYSCALLS.mount), path, String(flags)]
    this.#child = spawn('bwrap', [...NAMESPACE_ARGS, '--info-fd', '4', ...relay], {
      cwd: '/',
      env: { PATH: process.env['PATH'] ?? '', RELAY: cachedProgramSource('static/fuse-relay.pl').toString() },
      detached: true,
      stdio: ['pipe', 'pipe', 'pipe', 'pipe', 'pipe']
    })
    this.#invalidations = this.#child.stdio[3] as Duplex
    for (const stream of [this.#child.stdin, this.#invalidations]) stream.on('error', () => undefined)
    this.#invalidations.on('data', (bytes: Buffer) => this.#confirm(bytes.length))
    const opening = Promise.withResolvers<void>()
    this.opened = Promise.all([text(this.#child.stdio[4] as Duplex), opening.promise]).then(([info]) => {
      this.#relayPid = (JSON.parse(info) as { readonly 'child-pid': number })['child-pid']
    })
    this.#readRequests(request => {
      if (request.opcode !== OPCODE.init) return onRequest(request)
      this.reply(request.unique, initReply())
      opening.resolve()
    })
    let stderr = ''
    this.#child.on('error', error => (stderr += error.message))
    this.#child.stderr.on('data', (bytes: Buffer) => (stderr += bytes.toString()))
    this.#child.once('exit', () => this.#invalidations.destroy())
    this.#closed = new Promise(resolve => {
      this.#child.once('close', () => {
        this.isClosed = true
        opening.reject(new Error(stderr.trim() || 'the FUSE relay ended'))
        this.#confirm(Infinity)
        resolve()
      })
    })
  }

  /** The start of a command line that runs in the mount's namespace. */
  get enter(): readonly string[] {
    return ['nsenter', '--user', '--mount', '--preserve-credentials', '--target', String(this.#relayPid)]
  }

  /** @param result a body, or an errno */
  reply(unique: bigint, result: Buffer | number): void {
    const isError = typeof result === 'number'
    const header = replyHeader(unique, isError ? -result : 0, isError ? 0 : result.length)
    const { stdin } = this.#child
    stdin.cork()
    stdin.write(header)
    if (!isError) stdin.write(result)
    stdin.uncork()
  }

  /** Resolves once the kernel has acted on these invalidations and on all earlier ones. */
  async invalidate(messages: readonly Buffer[]): Promise<void> {
    this.#sentCount += messages.length
    if (this.#confirmedCount >= this.#sentCount) return
    this.#invalidations.write(Buffer.concat(messages))
    await new Promise<void>(resolve => this.#unconfirmed.push({ count: this.#sentCount, resolve }))
  }

  /** Pending and later requests fail. */
  async close(): Promise<void> {
    this.isClosed = true
    this.#child.stdin.end()
    await this.#closed
  }

  #confirm(count: number): void {
    this.#confirmedCount += count
    while (this.#unconfirmed[0] !== undefined && this.#unconfirmed[0].count <= this.#confirmedCount)
      this.#unconfirmed.shift()?.resolve()
  }

  #readRequests(handle: (request: FuseRequest) => void): void {
    let unread: Buffer = Buffer.alloc(0)
    this.#child.stdout.on('data', (bytes: Buffer) => {
      unread = unread.length === 0 ? bytes : Buffer.concat([unread, bytes])
      while (unread.length >= 4 && unread.length >= unread.readUInt32LE()) {
        const length = unread.readUInt32LE()
        handle(parseFuseRequest(unread.subarray(0, length)))
        unread = unread.subarray(length)
      }
    })
  }
}
