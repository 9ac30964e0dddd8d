import { tryReadText } from '../../util/try-read.ts'

/** TCP_LISTEN, and the state of a UDP socket that is bound but not connected. */
const LISTENING = { tcp: '0A', tcp6: '0A', udp: '07', udp6: '07' }

/** Where this machine's Unix sockets are bound. Needs Linux. */
export function unixSocketPaths(): Set<string> {
  return new Set(tryReadText('/proc/net/unix')?.match(/(?<= )\/.*/g))
}

/** The inodes of the sockets that listen on a port, in the network namespace of a process. Needs Linux. */
export function listenersOn(port: number, pid = 'self'): string[] {
  return Object.entries(LISTENING).flatMap(([table, listening]) =>
    (tryReadText(`/proc/${pid}/net/${table}`) ?? '').split('\n').flatMap(line => {
      const [, local = '', , state, ...rest] = line.trim().split(/ +/)
      return state === listening && parseInt(local.slice(-4), 16) === port ? (rest[5] ?? []) : []
    })
  )
}
