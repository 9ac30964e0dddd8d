import { type ChildProcess, spawn } from 'node:child_process'
import { signalProcess } from '../processes.ts'

type Command = readonly [program: string, ...args: string[]]

/**
 * The inhibitors to take, each with its alternatives in order. They end with this process, however it ends.
 *
 * logind's lock stops its own idle action and the login screen. It does not stop the same user's desktop, which is
 * therefore asked too. Since systemd 257 "block" would, but it also disables the lid where a desktop handles that;
 * "block-weak" is what "block" meant before.
 */
function inhibitors(why: string): readonly (readonly Command[])[] {
  if (process.platform === 'darwin') return [[['caffeinate', '-i', '-w', String(process.pid)]]]
  const wait = ['tail', `--pid=${process.pid}`, '-f', '/dev/null']
  const logind = ['systemd-inhibit', '--what=sleep', '--who=Nightshift', `--why=${why}`] as const
  return [
    ['block-weak', 'block'].map((mode): Command => [...logind, `--mode=${mode}`, ...wait]),
    [['gnome-session-inhibit', '--app-id', 'Nightshift', '--reason', why, '--inhibit', 'suspend', ...wait]],
    [['kde-inhibit', '--power', '--', ...wait]]
  ]
}

/** Keeps this machine from suspending when idle, where the system allows it. Returns a function that ends that. */
export function inhibitSleep(why: string): () => void {
  const children = new Set<ChildProcess>()
  const start = ([command, ...alternatives]: readonly Command[]): void => {
    if (command === undefined) return
    const child = spawn(command[0], command.slice(1), { stdio: 'ignore', cwd: '/', detached: true })
    children.add(child)
    // Most machines lack some of these programs.
    child.on('error', () => children.delete(child))
    child.once('exit', code => {
      if (children.delete(child) && code === 1) start(alternatives)
    })
    child.unref()
  }
  for (const alternatives of inhibitors(why)) start(alternatives)
  return () => {
    for (const { pid } of children) if (pid !== undefined) signalProcess(-pid, 'SIGTERM')
    children.clear()
  }
}
