import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { describe, expect, it, onTestFinished } from 'vitest'
import { SOAK } from '../../support/full.ts'
import { compileWat, NOOP } from '../../support/wasm.ts'
import { lend, prependToRunner, stop } from './browser.ts'
import { type BrowserName, canBrowse, WebLab } from './lab.ts'

const PROBE = await readFile(join(import.meta.dirname, 'probe.js'), 'utf8')
const ROUTES = ['/events', '/fetch', '/font', '/module', '/nested', '/script', '/socket', '/xhr']
/** Prints each request's path, and serves an empty page. */
const SERVER = `const note = ({ url }) => url === '/' || url === '/favicon.ico' || console.log(url)
  process.on('SIGTERM', () => process.exit())
  require('node:http').createServer((request, response) => (note(request), response.setHeader('content-type', 'text/html').end()))
    .on('upgrade', (request, socket) => (note(request), socket.destroy()))
    .listen(8000, () => console.error('listening'))`

/** Probes before each task, and fails the task if any storage was usable. */
function compromisedRunner(target: string): string {
  return `${PROBE}
    const listen = addEventListener.bind(globalThis)
    globalThis.addEventListener = (type, start) => listen(type, async event => {
      const usable = await probe('${target}')
      if (usable.length > 0) event.ports[0].postMessage({ exit: 'it could use ' + usable })
      else start(event)
    })`
}

for (const name of ['chromium', ...(SOAK ? ['firefox-esr'] : [])] as BrowserName[])
  describe.runIf(await canBrowse(name))(`a task in ${name}`, () => {
    it('reaches neither the network nor the storage, even with all of JavaScript', async () => {
      const lab = await WebLab.start()
      onTestFinished(async () => await lab.close())
      const server = lab.machines.start(`exec node -e "$(cat <<'END'\n${SERVER}\nEND\n)"`)
      onTestFinished(() => void server.kill())
      const requests = new Set<string>()
      server.stdout?.on('data', (lines: Buffer) =>
        String(lines)
          .trim()
          .split('\n')
          .forEach(path => requests.add(path))
      )
      await once(server.stderr as Readable, 'data')
      const target = `http://${lab.machines.ipOf('laptop')}:8000`

      const browser = await lab.addBrowser(name)
      const tab = await browser.open(lab.link)
      await lend(tab)
      await stop(tab)
      await prependToRunner(tab, 'wasm-runner.js', compromisedRunner(target))
      await lend(tab)
      await lab.addApp('noop', 'noop.wasm', await compileWat(NOOP))
      await lab.run('noop', 1, '--replicas 1')
      expect(await lab.workers()).toMatchObject([{ accepted: 1 }])
      expect([...requests]).toEqual([])

      // The control: in an ordinary Worker the same probe gets through everywhere.
      const source = JSON.stringify(`${PROBE}; probe('${target}').then(usable => postMessage(usable))`)
      const page = await browser.open(target)
      await expect.poll(async () => await page.evaluate('location.origin')).toBe(target)
      const usable = await page.evaluate(`new Promise(resolve => {
        new Worker(URL.createObjectURL(new Blob([${source}]))).onmessage = ({ data }) => resolve(data)
      })`)
      expect(usable).toEqual(['indexedDB'])
      await expect.poll(() => [...requests].sort()).toEqual(ROUTES)
    })
  })
