import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { parseAllDocuments } from 'yaml'

export const CHECKOUT = fileURLToPath(new URL('../..', import.meta.url))
export const CHART = `${CHECKOUT}deploy/helm/nightshift`
/** Installed by scripts/prerequisites. */
export const KUBERNETES_BIN = `${CHECKOUT}node_modules/.cache/nightshift/kubernetes/bin`

/** The standard output of a command that must succeed. */
export async function outputOf([program = '', ...args]: readonly string[], input?: string): Promise<string> {
  const running = promisify(execFile)(program, args)
  running.child.stdin?.end(input)
  return (await running).stdout.trim()
}

/** The resources of the release `demo` in the namespace `batch`, by kind. */
export async function renderChart(values: string): Promise<Record<string, any>> {
  const yaml = await outputOf([`${KUBERNETES_BIN}/helm`, 'template', 'demo', CHART, '-n', 'batch', '--set', values])
  return Object.fromEntries(parseAllDocuments(yaml).map(document => [String(document.get('kind')), document.toJS()]))
}
