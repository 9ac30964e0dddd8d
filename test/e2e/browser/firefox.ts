import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Browser, type BrowserHost, Calls } from './browser.ts'

const TURNED_OFF = [
  ...['toolkit.telemetry.enabled', 'datareporting.policy.dataSubmissionEnabled', 'app.normandy.enabled'],
  ...['datareporting.healthreport.uploadEnabled', 'app.update.enabled', 'extensions.update.enabled'],
  ...['network.captive-portal-service.enabled', 'network.connectivity-service.enabled', 'dom.push.connection.enabled'],
  ...['browser.safebrowsing.malware.enabled', 'browser.safebrowsing.phishing.enabled', 'network.manage-offline-status'],
  'media.peerconnection.enabled'
]
const PREFERENCES = {
  ...Object.fromEntries(TURNED_OFF.map(name => [name, false])),
  'network.proxy.type': 0,
  'network.dns.disabled': true
}

/** Connects its stdio to Marionette, which listens on the loopback of the browser's namespace. */
const BRIDGE = `process.stdin.once('end', () => process.exit())
  const dial = () => {
    const socket = require('node:net').connect(2828, '127.0.0.1', () => process.stdin.pipe(socket).pipe(process.stdout))
    socket.once('error', ({ code }) => code === 'ECONNREFUSED' && setTimeout(dial, 200))
  }
  dial()`

/** Drives one tab of a stock Firefox, which Playwright cannot. Marionette's messages are JSON behind `length:`. */
export function openFirefox({ enter, profile }: BrowserHost): Browser {
  mkdirSync(profile, { recursive: true })
  const lines = Object.entries(PREFERENCES).map(([name, value]) => `user_pref("${name}", ${value});\n`)
  writeFileSync(join(profile, 'user.js'), lines.join(''))
  const [program = '', ...prefix] = enter
  const args = [...prefix, 'firefox-esr', '--headless', '--no-remote', '--marionette', '--profile', profile]
  const child = spawn(program, args, { env: { PATH: process.env['PATH'], HOME: profile }, stdio: 'ignore' })
  const bridge = spawn(program, [...prefix, process.execPath, '-e', BRIDGE], { stdio: ['pipe', 'pipe', 'inherit'] })
  const exited = once(child, 'exit').finally(() => bridge.kill())
  const calls = new Calls(exited)
  let rest = Buffer.alloc(0)
  bridge.stdin.on('error', () => undefined)
  bridge.stdout.on('data', (bytes: Buffer) => {
    rest = Buffer.concat([rest, bytes])
    for (let colon = rest.indexOf(':'); colon > 0; colon = rest.indexOf(':')) {
      const end = colon + 1 + Number(rest.toString('utf8', 0, colon))
      if (rest.length < end) return
      const message: unknown = JSON.parse(rest.toString('utf8', colon + 1, end))
      rest = rest.subarray(end)
      if (Array.isArray(message)) calls.settle(message[1], message[2], message[3])
    }
  })
  const call = async <T>(command: string, params: object = {}): Promise<T> =>
    await calls.make<T>(id => {
      const text = JSON.stringify([0, id, command, params])
      bridge.stdin.write(`${Buffer.byteLength(text)}:${text}`)
    })
  const session = call('WebDriver:NewSession')
  const navigate = async (url: string): Promise<void> => await call('WebDriver:Navigate', { url })
  return {
    pid: child.pid ?? 0,
    open: async url => {
      await session
      await navigate(url)
      return {
        evaluate: async <T>(expression: string) =>
          (await call<{ value: T }>('WebDriver:ExecuteScript', { script: `return ${expression}`, args: [] })).value,
        close: async () => await navigate('about:blank')
      }
    },
    close: async () => {
      call('Marionette:Quit').catch(() => undefined)
      const timer = setTimeout(() => child.kill('SIGKILL'), 20_000)
      await exited.finally(() => clearTimeout(timer))
    }
  }
}
