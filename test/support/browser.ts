import { execFile } from 'node:child_process'
import { existsSync, rmSync } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { AxeBuilder } from '@axe-core/playwright'
import { type Browser, type BrowserContextOptions, chromium, type Page } from 'playwright-core'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { FULL } from './full.ts'

const PROGRAM = ['/usr/bin/chromium', '/usr/bin/chromium-browser', '/usr/bin/google-chrome'].find(existsSync)

/** Without background networking Chromium still looks up Google's hosts. These rules also apply to IP addresses. */
const LOOPBACK_ONLY = [
  '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost',
  '--no-proxy-server',
  '--disable-quic'
]

/** False where `scripts/prerequisites` could not install one. */
export const hasBrowser = PROGRAM !== undefined

export async function openBrowser(): Promise<Browser> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-browser-'))
  const preload = join(dir, 'no-netlink.so')
  await promisify(execFile)('gcc', ['-shared', '-fPIC', '-o', preload, join(import.meta.dirname, 'no-netlink.c')])
  const browser = await chromium.launch({
    executablePath: PROGRAM ?? '',
    args: LOOPBACK_ONLY,
    env: { ...process.env, LD_PRELOAD: preload }
  })
  return browser.on('disconnected', () => rmSync(dir, { recursive: true, force: true }))
}

/** A page, and everything that went wrong in it. */
export async function openPage(
  browser: Browser,
  options: BrowserContextOptions = {}
): Promise<{ readonly page: Page; readonly troubles: readonly string[] }> {
  // animations are expensive without a GPU
  const page = await (await browser.newContext({ reducedMotion: 'reduce', ...options })).newPage()
  // the machine may be busy with other tests
  page.setDefaultTimeout(120_000)
  const troubles: string[] = []
  page.on('pageerror', ({ message }) => troubles.push(message))
  page.on('console', message => {
    if (message.type() === 'error') troubles.push(message.text())
  })
  page.on('request', request => {
    const { protocol, hostname } = new URL(request.url())
    if (protocol.startsWith('http') && hostname !== '127.0.0.1') troubles.push(`asked ${hostname} for something`)
  })
  return { page, troubles }
}

/** Calls the API of the node with this data directory, as its owner. */
export async function askNode<T>(dataDir: string, method: string, path: string, body?: object): Promise<T> {
  const { url = '', token = '' } = (await readEndpoint(dataDir)) ?? {}
  const headers = new Headers({ authorization: token })
  if (body !== undefined) headers.set('content-type', 'application/json')
  const answer = await fetch(url + path, { method, headers, body: body === undefined ? null : JSON.stringify(body) })
  if (!answer.ok) throw new Error(`${method} ${path}: ${await answer.text()}`)
  return (await answer.json()) as T
}

export const pageLink = async (dataDir: string): Promise<string> =>
  (await askNode<{ url: string }>(dataDir, 'POST', '/v1/auth/page_link')).url

/** Opens the dashboard of the node with this data directory, as its owner. */
export async function signIn(page: Page, dataDir: string): Promise<void> {
  await page.goto(await pageLink(dataDir))
  await page.getByRole('button', { name: 'Sign out' }).waitFor()
}

/** Accessibility violations on the page; in the full tier also in dark mode. */
export async function barriers(page: Page): Promise<readonly string[]> {
  const found: string[] = []
  for (const colorScheme of FULL ? (['light', 'dark'] as const) : (['light'] as const)) {
    await page.emulateMedia({ colorScheme, reducedMotion: 'reduce' })
    await page.locator(`html[data-mantine-color-scheme="${colorScheme}"]`).waitFor()
    const axe = new AxeBuilder({ page }).options({ resultTypes: ['violations'] })
    // only colours differ in the dark
    const { violations } = await (colorScheme === 'dark' ? axe.withRules(['color-contrast']) : axe).analyze()
    for (const { id, nodes } of violations)
      found.push(...nodes.map(node => `${page.url()} ${colorScheme} ${id}: ${node.html.slice(0, 200)}`))
  }
  return found
}

/** Presses a key until the element with this name has the focus. */
export async function tabTo(page: Page, name: string | RegExp, key = 'Tab'): Promise<void> {
  const passed: string[] = []
  for (let i = 0; i < 80; i++) {
    await page.keyboard.press(key)
    const focused = await page.evaluate(() => {
      const element = document.activeElement
      const [label] =
        element instanceof HTMLInputElement || element instanceof HTMLTextAreaElement ? (element.labels ?? []) : []
      return (element?.getAttribute('aria-label') ?? label?.textContent ?? element?.textContent ?? '').replace(
        / \*$/,
        ''
      )
    })
    if (typeof name === 'string' ? focused === name : name.test(focused)) return
    passed.push(focused.slice(0, 30))
  }
  throw new Error(`${key} does not reach ${String(name)}, only ${passed.join(' | ')}`)
}

/** Goes there with the tab key, and presses enter. */
export async function enter(page: Page, name: string | RegExp): Promise<void> {
  await tabTo(page, name)
  await page.keyboard.press('Enter')
}
