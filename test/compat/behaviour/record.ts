// Records what a release's scripts print with that release. Never edit a result to make a test pass.
//
//     npx tsx test/compat/behaviour/record.ts VERSION
import { writeFile } from 'node:fs/promises'
import { UserMachines } from '../../support/user-machines.ts'
import { builtRelease, mainOf, RELEASES } from '../../upgrade/releases.ts'
import { resultsFile, runScript, scriptsOf } from './scripts.ts'

const release = RELEASES.find(({ version }) => version === process.argv[2])
if (release === undefined) throw new Error(`usage: ${RELEASES.map(({ version }) => version).join(' | ')}`)
const main = mainOf(await builtRelease(release.commit))
const machines = await UserMachines.make()
const prelude = 'PATH=~/release:$PATH'
try {
  await machines.output(`mkdir release; ln -s '${main}' release/nightshift`)
  // in the first release, "up" started a test cluster
  if (release.version !== '0.1') await machines.output(`${prelude}; nightshift up`)
  const results: Record<string, string[]> = {}
  for (const script of scriptsOf(release.version)) {
    const { lines, stderr } = await runScript(machines, script, prelude)
    console.error(`## ${script.name}\n${stderr}`)
    results[script.name] = lines
  }
  await writeFile(resultsFile(release.version), `${JSON.stringify(results, undefined, 2)}\n`)
} finally {
  await machines.run(`${prelude}; nightshift down`)
  await machines.close()
}
