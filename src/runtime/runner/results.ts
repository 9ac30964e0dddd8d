import { comparePaths, pathProblem } from '../../model/paths.ts'
import type { DoneReport, RunnerLimits, StopKind } from './messages.ts'
import { process } from './own-process.ts'

/** Files by path. */
export type Files = ReadonlyArray<readonly [path: string, bytes: Uint8Array]>

/** Result files in path order, or why they may not leave the sandbox. */
export type RunnerResults = { readonly files: Files } | { readonly stop: StopKind; readonly message: string }

/** Names and nodes in a folder of an in-memory file system. */
type Entries<Node> = Iterable<readonly [name: string, node: Node]>

/**
 * Collects the files below a folder of an in-memory file system.
 * @param read returns the entries of a folder, the bytes of a file, and undefined for everything else
 */
export function collectFiles<Node>(
  folder: Entries<Node>,
  read: (node: Node) => Entries<Node> | Uint8Array | undefined,
  limits: RunnerLimits
): RunnerResults {
  const files: Array<readonly [string, Uint8Array]> = []
  let bytes = 0
  const folders: Array<readonly [prefix: string, Entries<Node>]> = [['', folder]]
  for (let next = folders.pop(); next !== undefined; next = folders.pop()) {
    const [prefix, entries] = next
    for (const [name, node] of entries) {
      const path = prefix + name
      const problem = pathProblem(path)
      if (problem !== undefined)
        return invalid(`the name of the result ${JSON.stringify(path.slice(0, 200))} ${problem}`)
      const content = read(node)
      if (content === undefined) return invalid(`the result ${JSON.stringify(path)} is a link or a device, not a file`)
      if (!(content instanceof Uint8Array)) {
        folders.push([`${path}/`, content])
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

/** Measures a task from now on. The function that it returns makes the task's last message. */
export function startReport(): (end: Pick<DoneReport, 'exit' | 'stop' | 'message'>) => DoneReport {
  const started = process.cpuUsage()
  return end => {
    const { user, system } = process.cpuUsage(started)
    // the node takes a code below zero or a long frame for a broken sandbox, and its worker gets the blame
    return {
      ...end,
      // no failure may become a success by that: it is the yes of a checker
      exit: end.exit === 0 ? 0 : end.exit >>> 0 || 1,
      message: end.message?.slice(0, 1000),
      cpuMs: (user + system) / 1000,
      peakBytes: process.resourceUsage().maxRSS * 1024
    }
  }
}
