import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { openRemoteStore } from '../../../src/data/sources/remote-stores.ts'
import { startService } from './service.ts'

it('closes a pending connection when its request is aborted', async () => {
  const { connections, server, endpoint } = await startService()
  // Never respond to the TLS ClientHello.
  server.removeAllListeners('connection')
  // Keep the handshake timeout from closing it.
  vi.useFakeTimers({ toFake: ['setTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  const store = await openRemoteStore({ kind: 'http', url: endpoint.replace('http', 'https') }, connections)
  const gone = new AbortController()
  const listing = store.list(gone.signal)
  const [accepted] = (await once(server, 'connection')) as [Socket]
  const ended = once(accepted.resume(), 'end')
  gone.abort()
  await expect(listing).rejects.toThrow('aborted')
  await ended
  accepted.destroy()
})

it.runIf(process.platform === 'linux')('refuses outbound connections when file descriptors run low', () => {
  const program = `
      import { closeSync, openSync } from 'node:fs'
      import { get } from 'node:http'
      import { fetch } from 'undici'
      import { RegistryClient } from '${new URL('../../../src/runtime/images/registry.ts', import.meta.url).href}'
      import { openConnections } from '${new URL('../../../src/network/network-guard.ts', import.meta.url).href}'
      const { dispatcher, httpAgent: agent } = openConnections(true)
      const ask = async () => [
        await fetch('http://127.0.0.1:2', { dispatcher }).catch(({ cause }) => cause.message),
        await new Promise(tell => get('http://127.0.0.1:2', { agent }).on('error', ({ message }) => tell(message))),
        await new RegistryClient('127.0.0.1:2').manifest({}, 'a', AbortSignal.any([])).catch(({ message }) => message)
      ].map(why => /too many|ECONNREFUSED/.exec(why)?.[0] ?? why)
      const taken = Array.from({ length: 800 }, () => openSync('/dev/null'))
      const short = await ask()
      taken.forEach(file => closeSync(file))
      process.stdout.write(JSON.stringify([short, await ask()]))`
  const line = 'ulimit -n 1024; exec "$0" --input-type=module -e "$1"'
  const said = execFileSync('sh', ['-c', line, process.execPath, program], { encoding: 'utf8' })
  expect(JSON.parse(said)).toEqual([Array(3).fill('too many'), Array(3).fill('ECONNREFUSED')])
})
