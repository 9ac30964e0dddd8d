// Carries the limits of the caller's shell (`ulimit`) over to its commands. Only Linux shows them to Node.
import { tryReadText } from '../../util/try-read.ts'

/** Linux's number for each limit on a single process, by its name in /proc/self/limits. */
const RESOURCES: Readonly<Record<string, number>> = {
  'cpu time': 0,
  'file size': 1,
  'data size': 2,
  'stack size': 3,
  'core file size': 4,
  'open files': 7,
  'address space': 9
}
const UNLIMITED = -1

export interface ResourceLimit {
  readonly name: string
  readonly resource: number
  readonly soft: number
  readonly hard: number
}

function ownLimits(): ResourceLimit[] {
  const valueOf = (text = ''): number => (Number.isSafeInteger(Number(text)) ? Number(text) : UNLIMITED)
  const lines = (tryReadText('/proc/self/limits') ?? '').matchAll(/^Max (.+?) {2,}(\w+) +(\w+)/gm)
  return [...lines].flatMap(([, name = '', soft, hard]) => {
    const resource = RESOURCES[name]
    return resource === undefined ? [] : { name, resource, soft: valueOf(soft), hard: valueOf(hard) }
  })
}

export function softLimits(): Record<string, number> {
  return Object.fromEntries(ownLimits().map(({ name, soft }) => [name, soft]))
}

/** The limits that a child of this process has to set, to come as close to `wanted` as its hard limits allow. */
export function limitChanges(wanted: Readonly<Record<string, number>> = {}): ResourceLimit[] {
  return ownLimits().flatMap(own => {
    const value = wanted[own.name] ?? own.soft
    const isTooHigh = own.hard !== UNLIMITED && (value === UNLIMITED || value > own.hard)
    const soft = isTooHigh ? own.hard : value
    return soft === own.soft ? [] : { ...own, soft }
  })
}
