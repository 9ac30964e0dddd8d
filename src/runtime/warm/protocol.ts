import type { Variables } from '../../model/task.ts'

// The protocol is public: see docs/warm-apps.md.

/** Variable that names the directory with the request FIFO. Unset in a cold run. */
export const WARM_DIR_VARIABLE = 'NIGHTSHIFT_WARM_DIR'
/** Changes with each request, so that a late or repeated marker cannot complete another chunk. */
export const WARM_TOKEN_VARIABLE = 'NIGHTSHIFT_WARM_TOKEN'
export const REQUEST_FIFO = 'requests'

const CHUNK_VARIABLES: readonly string[] = ['TASK_ID', 'CHUNK_NUMBER', 'CHUNK_SEED']
const MARKER_START = '\x1e'

/** The variables that all chunks of a job share. */
export function setupVariables(env: Variables): Variables {
  return Object.fromEntries(Object.entries(env).filter(([name]) => !CHUNK_VARIABLES.includes(name)))
}

/** All values are ids or numbers, which need no quoting. */
export function encodeChunkRequest(env: Variables, token: string): string {
  const pairs = Object.entries(env).filter(([name]) => CHUNK_VARIABLES.includes(name))
  return `${[...pairs, [WARM_TOKEN_VARIABLE, token]].map(pair => pair.join('=')).join(' ')}\n`
}

/** Removes the ready marker from one output stream, however that is split into pieces. */
export class MarkerScanner {
  #pending = ''

  scan(piece: string, token: string): { readonly text: string; readonly markers: number } {
    const marker = `${MARKER_START}${token}\n`
    const parts = (this.#pending + piece).split(marker)
    const last = parts.pop() ?? ''
    const start = last.lastIndexOf(MARKER_START)
    const cut = start !== -1 && marker.startsWith(last.slice(start)) ? start : last.length
    this.#pending = last.slice(cut)
    return { text: parts.join('') + last.slice(0, cut), markers: parts.length }
  }
}
