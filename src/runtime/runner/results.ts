import { cpuMs, peakBytes } from '#runner-host'
import { comparePaths, pathProblem } from '../../model/paths.ts'
import type { DoneReport, RunnerLimits, StopKind } from './messages.ts'

export type Files = ReadonlyArray<readonly [path: string, bytes: Uint8Array]>

/** Result files in path order, or why they may not leave the sandbox. */
export type RunnerResults = { readonly files: Files } | { readonly stop: StopKind; readonly message: string }

type Entries<Node> = Iterable<readonly [name: string, node: Node]>

/**
 * Collects the files under an in-memory directory.
 * @param read returns a directory's entries, a file's bytes, or undefined for anything else
 */
export function collectFiles<Node>(
  dir: Entries<Node>,
  read: (node: Node) => Entries<Node> | Uint8Array | undefined,
  limits: RunnerLimits
): RunnerResults {
  const files: Array<readonly [string, Uint8Array]> = []
  let bytes = 0
  const pending: Array<readonly [prefix: string, Entries<Node>]> = [['', dir]]
  for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
    const [prefix, entries] = next
    for (const [name, node] of entries) {
      const path = prefix + name
      const problem = pathProblem(path)
      if (problem !== undefined)
        return invalid(`the name of the result ${JSON.stringify(path.slice(0, 200))} ${problem}`)
      const content = read(node)
      if (content === undefined) return invalid(`the result ${JSON.stringify(path)} is a link or a device, not a file`)
      if (!(content instanceof Uint8Array)) {
        pending.push([`${path}/`, content])
        continue
      }
      files.push([path, content])
      bytes += content.byteLength
      if (files.length > limits.outputFiles) return { stop: 'output-files', message: '' }
      if (bytes > limits.outputBytes) return { stop: 'output-bytes', message: '' }
    }
  }
  return { files: files.sort((a, b) => comparePaths(a[0], b[0])) }
}

function invalid(message: string): RunnerResults {
  return { stop: 'output-invalid', message }
}

/** Starts measuring a task. The returned function builds its final report. */
export function startReport(): (end: Pick<DoneReport, 'exit' | 'stop' | 'message'>) => DoneReport {
  const startMs = cpuMs()
  return end => {
    // the node treats a negative code or oversized frame as a sandbox fault, which is blamed on the worker
    return {
      stop: end.stop,
      // a failure must never wrap to 0, which a result checker uses for "accept"
      exit: end.exit === 0 ? 0 : end.exit >>> 0 || 1,
      message: end.message?.slice(0, 1000),
      cpuMs: cpuMs() - startMs,
      peakBytes: peakBytes()
    }
  }
}
