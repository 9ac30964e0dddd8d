import { Buffer } from '#buffer'
import { disableHostAccess } from '#python-host'

/** Non-ECMAScript globals that Pyodide needs at run time. */
const RUNTIME_GLOBALS = ['TextDecoder', 'TextEncoder']

/**
 * Hardens this process for untrusted code. An app that escapes from Python to JavaScript finds only frozen built-ins,
 * with no access to files, sockets or signals. The runner's own modules must import the Node APIs they use.
 */
export function lockDown(): void {
  const { performance, crypto } = globalThis
  // apps can call these as C functions, and stray process output would be blamed on the node
  const drop = (): void => undefined
  const stubs = {
    console: { log: drop, info: drop, warn: drop, error: drop },
    performance: { now: () => performance.now(), timeOrigin: performance.timeOrigin },
    // Emscripten sets this; we take the exit code from its exception
    process: { set exitCode(_: unknown) {} },
    crypto: { getRandomValues: (view: Uint8Array<ArrayBuffer>) => crypto.getRandomValues(view) }
  }
  disableHostAccess()
  for (const name of Reflect.ownKeys(globalThis))
    if (!STANDARD_GLOBALS.has(name) && !RUNTIME_GLOBALS.includes(String(name))) Reflect.deleteProperty(globalThis, name)
  Object.assign(globalThis, stubs)
  // Buffer is reachable through the task's files
  for (const shared of [globalThis, Buffer, ...HIDDEN_INTRINSICS]) deepFreeze(shared)
}

/** Deep-freezes everything reachable from an object. */
function deepFreeze(root: unknown): void {
  const left = [root]
  while (left.length > 0) {
    const value = left.pop()
    if ((typeof value !== 'object' && typeof value !== 'function') || value === null || Object.isFrozen(value)) continue
    const properties: Readonly<Record<PropertyKey, PropertyDescriptor>> = Object.getOwnPropertyDescriptors(value)
    // each property's value or accessors
    for (const key of Reflect.ownKeys(properties)) left.push(...Object.values<unknown>({ ...properties[key] }))
    left.push(Object.getPrototypeOf(value))
    Object.freeze(value)
  }
}

/** ECMAScript globals. */
const STANDARD_GLOBALS: ReadonlySet<string | symbol> = new Set([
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

/** Values that lead to intrinsics without a global name. */
const HIDDEN_INTRINSICS: readonly unknown[] = [
  function* () {},
  async function* () {},
  async () => {},
  [][Symbol.iterator](),
  new Map()[Symbol.iterator](),
  new Set()[Symbol.iterator](),
  ''[Symbol.iterator](),
  'a'.matchAll(/a/g)
]
