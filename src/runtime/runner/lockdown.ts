import { Buffer } from 'node:buffer'
import { randomFillSync } from 'node:crypto'
import fs from 'node:fs'
import { Module } from 'node:module'

/** What CPython's runtime uses while an app runs, beside the language itself. */
const NEEDED = ['TextDecoder', 'TextEncoder']

/**
 * Prepares this process for code of strangers. An app that finds its way from Python to JavaScript finds
 * the language without Node: nothing leads to files, sockets or signals, and nothing that others use can be changed.
 * The runner's own modules import what they need of Node.
 */
export function lockDown(): void {
  const { performance, crypto } = globalThis
  // an app can call these as C functions, and what reaches the output of this process passes for a fault of the node
  const drop = (): void => undefined
  const harmless = {
    console: { log: drop, info: drop, warn: drop, error: drop },
    performance: { now: () => performance.now(), timeOrigin: performance.timeOrigin },
    // the runtime notes an exit code there, which its exception tells as well
    process: { set exitCode(_: unknown) {} },
    crypto: { getRandomValues: (view: Uint8Array<ArrayBuffer>) => crypto.getRandomValues(view) }
  }
  for (const name of Reflect.ownKeys(globalThis))
    if (!LANGUAGE.has(name) && !NEEDED.includes(String(name))) Reflect.deleteProperty(globalThis, name)
  Object.assign(globalThis, harmless)
  // the files of a task are buffers, and lead to their class
  for (const shared of [globalThis, Buffer, ...NAMELESS]) freezeAll(shared)
  takeModulesAway()
}

/**
 * CPython's runtime keeps Node's `require` and `fs` in functions that an app can call as C functions, whatever is
 * hidden from Python. What the runner has imported by name stays as it is.
 */
function takeModulesAway(): void {
  for (const name of Object.keys(fs)) Reflect.deleteProperty(fs, name)
  Module.prototype.require = (name: string): unknown => {
    if (name === 'node:crypto') return { randomFillSync }
    throw new Error(`This sandbox has no ${name}`)
  }
}

/** Freezes an object with all that can be reached from it. */
function freezeAll(root: unknown): void {
  const left = [root]
  while (left.length > 0) {
    const value = left.pop()
    if ((typeof value !== 'object' && typeof value !== 'function') || value === null || Object.isFrozen(value)) continue
    const properties: Readonly<Record<PropertyKey, PropertyDescriptor>> = Object.getOwnPropertyDescriptors(value)
    // of each its value, or the functions that read and write it
    for (const key of Reflect.ownKeys(properties)) left.push(...Object.values<unknown>({ ...properties[key] }))
    left.push(Object.getPrototypeOf(value))
    Object.freeze(value)
  }
}

/** The globals of JavaScript itself. */
const LANGUAGE: ReadonlySet<string | symbol> = new Set([
  'Object',
  'Function',
  'Array',
  'Number',
  'parseFloat',
  'parseInt',
  'Infinity',
  'NaN',
  'undefined',
  'Boolean',
  'String',
  'Symbol',
  'Date',
  'Promise',
  'RegExp',
  'Error',
  'AggregateError',
  'EvalError',
  'RangeError',
  'ReferenceError',
  'SyntaxError',
  'TypeError',
  'URIError',
  'globalThis',
  'JSON',
  'Math',
  'Intl',
  'ArrayBuffer',
  'Uint8Array',
  'Int8Array',
  'Uint16Array',
  'Int16Array',
  'Uint32Array',
  'Int32Array',
  'Float32Array',
  'Float64Array',
  'Uint8ClampedArray',
  'BigUint64Array',
  'BigInt64Array',
  'DataView',
  'Map',
  'BigInt',
  'Set',
  'WeakMap',
  'WeakSet',
  'Proxy',
  'Reflect',
  'FinalizationRegistry',
  'WeakRef',
  'decodeURI',
  'decodeURIComponent',
  'encodeURI',
  'encodeURIComponent',
  'isFinite',
  'isNaN',
  'Atomics',
  'SharedArrayBuffer',
  'WebAssembly'
])

/** Objects of the language that have no global name. */
const NAMELESS: readonly unknown[] = [
  function* () {},
  async function* () {},
  async () => {},
  [][Symbol.iterator](),
  new Map()[Symbol.iterator](),
  new Set()[Symbol.iterator](),
  ''[Symbol.iterator](),
  'a'.matchAll(/a/g)
]
