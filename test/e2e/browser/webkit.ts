import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { promisify } from 'node:util'
import { until } from '../../support/command.ts'
import type { Browser, BrowserHost } from './browser.ts'

const DRIVER = 'http://127.0.0.1:4444'

/** Drives one tab of WebKitGTK, which has Safari's engine. Its WebDriver listens inside the browser's namespace. */
export function openWebKit({ enter, profile }: BrowserHost): Browser {
  mkdirSync(profile, { recursive: true })
  const [program = '', ...prefix] = enter
  const env = { PATH: process.env['PATH'], HOME: profile, TMPDIR: profile, NO_AT_BRIDGE: '1' }
  const args = [...prefix, 'xvfb-run', '--auto-servernum', 'WebKitWebDriver', '--port=4444']
  const child = spawn(program, args, { env, stdio: 'ignore', detached: true })
  const exited = once(child, 'exit')
  const call = async <T>(method: string, path: string, body: object = {}): Promise<T> => {
    const curl = ['curl', '-sS', '--noproxy', '*', '-X', method, '--json', JSON.stringify(body), DRIVER + path]
    const { stdout } = await promisify(execFile)(program, [...prefix, ...curl])
    const { value } = JSON.parse(stdout) as { value: { error?: string } | null }
    if (value?.error !== undefined) throw new Error(stdout)
    return value as T
  }
  const answers = async (): Promise<boolean> => await call('GET', '/status').then(Boolean, () => false)
  const session = until(answers).then(async () => {
    const { sessionId } = await call<{ sessionId: string }>('POST', '/session', { capabilities: {} })
    return `/session/${sessionId}`
  })
  const navigate = async (url: string): Promise<void> => await call('POST', `${await session}/url`, { url })
  return {
    pid: child.pid ?? 0,
    open: async url => {
      await navigate(url)
      return {
        evaluate: async <T>(expression: string) =>
          await call<T>('POST', `${await session}/execute/sync`, { script: `return ${expression}`, args: [] }),
        close: async () => await navigate('about:blank')
      }
    },
    close: async () => {
      await session.then(async path => await call('DELETE', path)).catch(() => undefined)
      if (child.pid !== undefined && child.exitCode === null) process.kill(-child.pid, 'SIGTERM')
      await exited
    }
  }
}
