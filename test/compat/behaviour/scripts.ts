// Scripts written from each release's manual: VERSION.sh has them under "## " headings, and VERSION.json what they
// printed with that release. A heading that ends with "[compat]" marks a meaning that a later release replaced.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { UserMachines } from '../../support/user-machines.ts'

export interface Script {
  readonly name: string
  readonly text: string
  readonly needsAdapter: boolean
}

const HELPERS = `
status() { echo "exit $?"; }
show() { find . -type f | sort | xargs -d '\\n' tail -v -n +1; }
with_executor() { PYTHONPATH=$INSTALLATION/python/src:$DEPENDENCIES python3 "$@"; }
last_job() { nightshift job list --output json | jq -r '.jobs | max_by(.createdAt) | .id'; }`

export const resultsFile = (version: string): string => join(import.meta.dirname, `${version}.json`)

export function scriptsOf(version: string): Script[] {
  const sections = readFileSync(join(import.meta.dirname, `${version}.sh`), 'utf8').split(/^## /m)
  return sections.slice(1).map(section => {
    const [name = '', ...lines] = section.split('\n')
    return { name, text: lines.join('\n'), needsAdapter: name.endsWith('[compat]') }
  })
}

/**
 * Runs a script in a directory of its own. Messages on standard error are no interface, and only help a diagnosis.
 * @param prelude shell lines that come first
 */
export async function runScript(machines: UserMachines, { name, text }: Script, prelude = '') {
  const installation = 'INSTALLATION=$(dirname "$(readlink -f "$(command -v nightshift)")")/../..'
  // before the prelude, which may put a release into PATH
  const dependencies = `${installation}; DEPENDENCIES=$INSTALLATION/node_modules/.cache/nightshift/executor-deps`
  const cwd = `script-${name.replaceAll(/\W+/g, '-')}`
  const { stdout, stderr } = await machines.run([dependencies, prelude, installation, HELPERS, text].join('\n'), {
    cwd
  })
  return { lines: stdout.split('\n'), stderr }
}
