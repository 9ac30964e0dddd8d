// Records the surface of the last release, and what the scripts of manual.sh print with it. After a release, add it to
// ../upgrade/releases.ts, bring manual.sh up to its manual, empty differences.ts, and run this as root:
//
//     node test/last-release/record.ts [scripts | surface]
//
// Never edit a record to make a test pass.
import { writeFile } from 'node:fs/promises'
import { UserMachines } from '../support/user-machines.ts'
import { builtRelease, LAST_RELEASE, mainOf } from '../upgrade/releases.ts'
import { manualScripts, RESULTS_FILE, runScript } from './scripts.ts'
import { PARTS, surfaceOf, writeSnapshot } from './surface/surface.ts'

const [only] = process.argv.slice(2)
const release = await builtRelease(LAST_RELEASE.commit)

async function recordScripts(): Promise<void> {
  const machines = await UserMachines.make()
  const prelude = 'PATH=~/release:$PATH'
  try {
    await machines.output(`mkdir release; ln -s '${mainOf(release)}' release/nightshift; ${prelude}; nightshift up`)
    const results: Record<string, string> = {}
    for (const script of manualScripts()) {
      const { stdout, stderr } = await runScript(machines, script, prelude)
      console.error(`## ${script.name}\n${stderr}`)
      results[script.name] = stdout
    }
    await writeFile(RESULTS_FILE, `${JSON.stringify(results, undefined, 2)}\n`)
  } finally {
    await machines.close()
  }
}

if (only !== 'scripts') for (const part of PARTS) await writeSnapshot(part, await surfaceOf(release, part))
if (only !== 'surface') await recordScripts()
