import { statSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { runFile } from '../../util/run-file.ts'
import { orUndefined } from '../../util/fallible.ts'

/** Milliseconds since the last user input. Undefined if nobody is logged in or it is unknown. */
type InputIdle = (now: number) => Promise<number | undefined>

/**
 * Detects user input from terminal access times (like `who -u`), and from logind on Linux or the HID system on macOS.
 */
export function inputWatch(): InputIdle {
  const desktopIdle = desktopWatch()
  return async now => {
    const found = await Promise.all(
      process.platform === 'darwin' ? [hidIdle(), terminalIdle(now)] : [terminalIdle(now), desktopIdle(now)]
    )
    const idle = found.filter(ms => ms !== undefined)
    return idle.length === 0 ? undefined : Math.max(0, Math.min(...idle))
  }
}

/** Typing updates a terminal's atime. Ptys exist only while open; consoles count only once a user owns them. */
async function terminalIdle(now: number): Promise<number | undefined> {
  const reads = [...(await lastRead('/dev/pts', /^\d+$/)), ...(await lastRead('/dev', /^tty[1-9]$/))]
  return reads.length === 0 ? undefined : now - Math.max(...reads)
}

async function lastRead(dir: string, names: RegExp): Promise<number[]> {
  const entries = await readdir(dir).catch(() => [])
  // Synchronous: there is no disk I/O, and the thread pool would be ten times slower. A terminal may close meanwhile.
  const stats = entries
    .filter(name => names.test(name))
    .flatMap(name => orUndefined(() => statSync(join(dir, name))) ?? [])
  return stats.filter(({ uid }) => dir === '/dev/pts' || uid !== 0).map(({ atimeMs }) => atimeMs)
}

/** logind keeps one file per session here. */
const SESSIONS = '/run/systemd/sessions'

/** How long an "in use" reading is cached. A desktop takes minutes to report idleness anyway. */
const IN_USE_MS = 10_000

/** Polls the desktop, caching "in use" readings. */
function desktopWatch(): InputIdle {
  let nextPollAt = -Infinity
  const sessions = new DesktopSessions()
  return async now => {
    if (now < nextPollAt && nextPollAt <= now + IN_USE_MS) return 0
    const idle = sessions.idleMs(await describeSessions(), now)
    nextPollAt = idle === 0 ? now + IN_USE_MS : -Infinity
    return idle
  }
}

/** Spawns loginctl only if a session exists. */
async function describeSessions(): Promise<string> {
  const sessions = (await readdir(SESSIONS).catch(() => [])).filter(id => /^\w+$/.test(id))
  if (sessions.length === 0) return ''
  const properties = ['Id', 'Class', 'Desktop', 'Service', 'Type', 'State', 'IdleHint', 'IdleSinceHint', 'LockedHint']
  const args = ['show-session', ...sessions.slice(0, 32), ...properties.flatMap(name => ['-p', name])]
  return (await commandOutput('loginctl', args)) ?? ''
}

/**
 * Derives idleness from logind's hints. GNOME reports when a session is idle. KDE reports only that it is locked, and
 * logind keeps no time for that. A plain window manager reports neither.
 */
export class DesktopSessions {
  /** for each session that was ever seen locked: since when, or undefined while it is unlocked */
  readonly #lockedSince = new Map<string, number | undefined>()

  /**
   * The idle time of the active graphical sessions; undefined if none reports it.
   * @param description the output of `loginctl show-session`
   */
  idleMs(description: string, now: number): number | undefined {
    const idle = description
      .split('\n\n')
      .map(session => new Map(session.split('\n').map(line => line.split('=', 2) as [string, string])))
      .flatMap(session => this.#idleMsOf(session, now) ?? [])
    return idle.length === 0 ? undefined : Math.min(...idle)
  }

  #idleMsOf(session: ReadonlyMap<string, string>, now: number): number | undefined {
    const isGraphical = ['x11', 'wayland', 'mir'].includes(session.get('Type') ?? '')
    if (!isGraphical || session.get('State') !== 'active' || session.get('Class') === 'greeter') return undefined
    const id = session.get('Id') ?? ''
    const changedAt = Number(session.get('IdleSinceHint') ?? 0) / 1000
    if (session.get('LockedHint') === 'yes') this.#lockedSince.set(id, this.#lockedSince.get(id) ?? now)
    else if (this.#lockedSince.has(id)) this.#lockedSince.set(id, undefined)
    if (session.get('IdleHint') === 'yes') return now - changedAt
    if (this.#lockedSince.has(id)) return now - (this.#lockedSince.get(id) ?? now)
    // GNOME has no time either until its first idle period.
    return changedAt > 0 || /^(gnome|ubuntu|gdm)/i.test(session.get('Desktop') || (session.get('Service') ?? ''))
      ? 0
      : undefined
  }
}

async function hidIdle(): Promise<number | undefined> {
  const listing = await commandOutput('ioreg', ['-c', 'IOHIDSystem', '-d', '4'])
  const nanoseconds = listing?.match(/"HIDIdleTime" = (\d+)/)?.[1]
  return nanoseconds === undefined ? undefined : Number(nanoseconds) / 1e6
}

const COMMAND_TIMEOUT_MS = 2000

/** Undefined when the program is missing or fails. */
export async function commandOutput(program: string, args: readonly string[]): Promise<string | undefined> {
  try {
    return (await runFile(program, [...args], { timeout: COMMAND_TIMEOUT_MS, maxBuffer: 1024 * 1024 })).stdout
  } catch {
    return undefined
  }
}
