import { spawn } from 'node:child_process'
import { once } from 'node:events'
import type { Readable, Writable } from 'node:stream'
import { type Browser, type BrowserHost, Calls, type Tab } from './browser.ts'

const FLAGS = [
  ...['--headless', '--disable-gpu', '--no-first-run', '--no-proxy-server', '--remote-debugging-pipe'],
  ...['--disable-background-networking', '--disable-component-update', '--disable-sync', '--disable-quic'],
  ...['--disable-breakpad', '--disable-domain-reliability', '--no-pings', '--no-sandbox']
]

interface Evaluated {
  readonly result: { readonly value?: unknown }
  readonly exceptionDetails?: unknown
}

export interface ChromiumTab extends Tab {
  /** Calls a method of the DevTools protocol. */
  readonly call: (method: string, params?: object) => Promise<unknown>
}

/**
 * Drives Chromium over its DevTools pipe. Playwright would attach to every frame and Worker, which slows them, and
 * turn off the throttling of hidden tabs.
 */
export function openChromium({ enter, profile }: BrowserHost, flags: readonly string[] = []): Browser<ChromiumTab> {
  const [program = '', ...args] = [...enter, 'chromium', ...FLAGS, ...flags, `--user-data-dir=${profile}`]
  const env = { PATH: process.env['PATH'], HOME: profile }
  const child = spawn(program, args, { env, stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'] })
  const exited = once(child, 'exit')
  const [input, output] = [child.stdio[3] as Writable, child.stdio[4] as Readable]
  const calls = new Calls(exited)
  let rest = ''
  input.on('error', () => undefined)
  output.setEncoding('utf8').on('data', (text: string) => {
    const messages = (rest + text).split('\0')
    rest = messages.pop() ?? ''
    for (const { id, error, result } of messages.map(it => JSON.parse(it) as Record<string, unknown>))
      calls.settle(id, error, result)
  })
  const call = async <T>(method: string, params: object = {}, sessionId?: string): Promise<T> =>
    await calls.make<T>(id => input.write(`${JSON.stringify({ id, method, params, sessionId })}\0`))
  return {
    pid: child.pid ?? 0,
    open: async url => {
      const { targetId } = await call<{ targetId: string }>('Target.createTarget', { url: 'about:blank' })
      const { sessionId } = await call<{ sessionId: string }>('Target.attachToTarget', { targetId, flatten: true })
      await call('Page.navigate', { url }, sessionId)
      return {
        call: async (method, params) => await call(method, params, sessionId),
        evaluate: async <T>(expression: string) => {
          const params = { expression, awaitPromise: true, returnByValue: true }
          const { result, exceptionDetails } = await call<Evaluated>('Runtime.evaluate', params, sessionId)
          if (exceptionDetails !== undefined) throw new Error(JSON.stringify(exceptionDetails))
          return result.value as T
        },
        close: async () => await call<void>('Target.closeTarget', { targetId })
      }
    },
    close: async () => {
      call('Browser.close').catch(() => undefined)
      const timer = setTimeout(() => child.kill('SIGKILL'), 20_000)
      await exited.finally(() => clearTimeout(timer))
    }
  }
}
