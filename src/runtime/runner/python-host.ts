// How Python is loaded under Node. See python-host.browser.ts for its twin.
import { randomFillSync } from 'node:crypto'
import fs, { constants, readFileSync } from 'node:fs'
import { Module } from 'node:module'
import type { PyodideAPI } from 'pyodide'

export type LoadOptions = NonNullable<Parameters<(typeof import('pyodide'))['loadPyodide']>[0]>

export async function loadPython(options: LoadOptions): Promise<PyodideAPI> {
  // At its start Pyodide reads file constants through an API that the permission model forbids.
  Object.assign(process, { binding: () => ({ fs: constants }) })
  const { loadPyodide } = await import('pyodide')
  return await loadPyodide(options)
}

export function readSnapshot(path: string): Promise<Uint8Array> {
  const { buffer, byteOffset, length } = readFileSync(path)
  return Promise.resolve(new Uint8Array(buffer, byteOffset, length))
}

/**
 * Removes the access that deleting globals leaves. Pyodide captures `require` and `fs` in functions that an app can
 * call as C functions, so disable both. The runner's named imports keep working.
 */
export function disableHostAccess(): void {
  for (const name of Object.keys(fs)) Reflect.deleteProperty(fs, name)
  Module.prototype.require = (name: string): unknown => {
    if (name === 'node:crypto') return { randomFillSync }
    throw new Error(`This sandbox has no ${name}`)
  }
}
