import { loadPyodide, type PyodideAPI } from 'pyodide'
import createPyodideModule from 'pyodide/pyodide.asm.mjs'
import lock from 'pyodide/pyodide-lock.json' with { type: 'json' }
import { startFile } from './host.browser.ts'
import type { LoadOptions } from './python-host.ts'

/** Never contacted: it only gives Pyodide's files a valid URL. */
const BASE_URL = 'http://files.invalid/'

export async function loadPython(options: LoadOptions): Promise<PyodideAPI> {
  // Pyodide can only fetch its files, and the frame has no network.
  const fetch = (url: string | URL): Promise<Response> => {
    const file = startFile(String(url).slice(BASE_URL.length))
    return Promise.resolve(new Response(file, { headers: { 'content-type': 'application/wasm' } }))
  }
  Object.assign(globalThis, { fetch })
  const lockFileContents = JSON.stringify({ info: lock.info, packages: {} })
  return await loadPyodide({
    ...options,
    createPyodideModule,
    lockFileContents,
    indexURL: BASE_URL,
    packageBaseUrl: BASE_URL
  })
}

export async function readSnapshot(name: string): Promise<Uint8Array> {
  return new Uint8Array(await startFile(name).arrayBuffer())
}

/** A Worker keeps `fetch`, `indexedDB` and the like on the prototypes of its global object. */
export function disableHostAccess(): void {
  let scope = Reflect.getPrototypeOf(globalThis)
  for (; scope !== null && scope !== Object.prototype; scope = Reflect.getPrototypeOf(scope))
    for (const name of Reflect.ownKeys(scope)) Reflect.deleteProperty(scope, name)
}
