import type { TabState, TabTotals } from '../../../src/model/tab.ts'
import { savedTotals, TOTALS_KEY } from '../../../src/model/tab.ts'
import { until } from '../../support/command.ts'

export interface BrowserHost {
  /** command prefix that enters its network namespace, which has no route out */
  readonly enter: readonly string[]
  readonly profile: string
}

export interface Browser<T extends Tab = Tab> {
  readonly pid: number
  readonly open: (url: string) => Promise<T>
  readonly close: () => Promise<void>
}

export interface Tab {
  /** Awaits the value of a JavaScript expression in the page. */
  readonly evaluate: <T>(expression: string) => Promise<T>
  readonly close: () => Promise<void>
}

/** Matches a remote protocol's responses to its requests. */
export class Calls {
  readonly #pending = new Map<unknown, PromiseWithResolvers<unknown>>()
  readonly #ended: Promise<never>
  #lastId = 0

  constructor(exited: Promise<unknown>) {
    this.#ended = exited.then(() => Promise.reject(new Error('the browser has ended')))
    this.#ended.catch(() => undefined)
  }

  async make<T>(send: (id: number) => void): Promise<T> {
    const call = Promise.withResolvers<unknown>()
    this.#pending.set(++this.#lastId, call)
    send(this.#lastId)
    return (await Promise.race([call.promise, this.#ended])) as T
  }

  settle(id: unknown, error: unknown, result: unknown): void {
    if (error === undefined || error === null) this.#pending.get(id)?.resolve(result)
    else this.#pending.get(id)?.reject(new Error(JSON.stringify(error)))
    this.#pending.delete(id)
  }
}

const WAIT_MS = 180_000

/** Clicks the button with this label, once it can be clicked. */
export async function press(tab: Tab, label: string): Promise<void> {
  const click = `[...document.querySelectorAll('button:enabled:not([hidden])')]
    .filter(button => button.textContent === ${JSON.stringify(label)}).map(button => button.click()).length > 0`
  await until(async () => await tab.evaluate<boolean>(click), WAIT_MS)
}

export async function stateOf(tab: Tab): Promise<string | undefined> {
  return await tab.evaluate(`document.querySelector('main')?.dataset.state`)
}

export async function waitForState(tab: Tab, ...states: readonly TabState[]): Promise<void> {
  await until(async () => {
    const state = await stateOf(tab)
    const isWanted = states.some(it => it === state)
    if (!isWanted && state === 'failed') throw new Error(await tab.evaluate(`document.body.innerText`))
    return isWanted
  }, WAIT_MS)
}

export async function lend(tab: Tab): Promise<void> {
  await press(tab, 'Lend this computer')
  await waitForState(tab, 'idle', 'working')
}

export async function stop(tab: Tab): Promise<void> {
  await press(tab, 'Stop')
  await waitForState(tab, 'stopped')
}

export async function setCores(tab: Tab, cores: number): Promise<void> {
  await tab.evaluate(
    `Object.assign(document.getElementById('cores'), { value: ${cores} }).dispatchEvent(new Event('change'))`
  )
}

export async function frameCount(tab: Tab): Promise<number> {
  return await tab.evaluate(`document.querySelectorAll('iframe[title=Task]').length`)
}

export async function peerOf(tab: Tab): Promise<string> {
  return /12D3\w+/.exec(await tab.evaluate(`document.getElementById('peer').textContent`))?.[0] ?? ''
}

export async function totalsOf(tab: Tab): Promise<TabTotals> {
  return savedTotals(await tab.evaluate(`localStorage.getItem('${TOTALS_KEY}')`))
}

/** Changes the copy of a runner that the browser has downloaded, as its owner could. It applies at the next press. */
export async function prependToRunner(tab: Tab, name: string, code: string): Promise<void> {
  await tab.evaluate(`new Promise(done => {
    indexedDB.open('nightshift').onsuccess = ({ target: { result: database } }) => {
      const change = database.transaction('cache', 'readwrite')
      change.oncomplete = () => done(database.close())
      const cache = change.objectStore('cache')
      cache.get('${name}').onsuccess = ({ target: { result: { version, content } } }) =>
        cache.put({ version, content: new Blob([${JSON.stringify(`${code};\n`)}, content]) }, '${name}')
    }
  })`)
}

/** Presses the page's button, and reads the file that it offers. */
export const EXPORT_KEY = `new Promise(resolve => {
  URL.createObjectURL = file => (resolve(file.text()), '#')
  HTMLAnchorElement.prototype.click = () => undefined
  document.getElementById('export').click()
})`
