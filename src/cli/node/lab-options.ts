// The options of a coordinator that `up` and `invite` take too, and remember in its data directory.
import { join, resolve } from 'node:path'
import { type Static, Type } from '@sinclair/typebox'
import { type Command, InvalidArgumentError, Option } from 'commander'
import { isDetachedNode, runningNode, startBackgroundNode, stopBackgroundNode } from '../../cluster/node-process.ts'
import { managerOf, startService } from '../../cluster/service/service-node.ts'
import { ensurePrivateDirectory } from '../../fs/private-directory.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { NightshiftError } from '../../model/errors.ts'
import { readMembership } from '../../node/membership-file.ts'
import { integerInRange, numberIn } from '../options.ts'
import { say } from '../output.ts'
import { proxyIp, remoteApiOf } from './remote-api.ts'
import { type AdmittedWorkers, ADMITTED_WORKERS } from '../../model/admission.ts'
import { Choice } from '../../model/files.ts'

const FILE = 'options.json'
const NONE = 'none'

const Remembered = Type.Partial(
  Type.Object({
    admit: Choice(ADMITTED_WORKERS),
    allowInnerSources: Type.Boolean(),
    autoTopup: Type.Boolean(),
    keepJobs: Type.Number(),
    keepResults: Type.Number(),
    metricsPort: Type.Integer(),
    tlsCert: Type.String(),
    tlsKey: Type.String(),
    apiProxy: Type.String()
  })
)
export type LabOptions = Static<typeof Remembered>
const NAMES = Object.keys(Remembered.properties) as (keyof LabOptions)[]

const VALUES: readonly (readonly [flags: string, description: string, parse: (text: string) => unknown])[] = [
  ['--admit <who>', 'anyone: also give work to workers without an invitation', parseAdmitted],
  ['--keep-jobs <days>', 'how long a job is kept once it was fetched; 0 keeps it forever', numberIn(0, 36_500)],
  ['--keep-results <gib>', 'space for the results that --reuse needs', numberIn(0, 1e6)],
  ['--metrics-port <port>', 'serve Prometheus metrics on loopback', integerInRange(1, 65_535)],
  ['--tls-cert <file>', 'certificate chain of the public page', text => resolve(text)],
  ['--tls-key <file>', 'its private key', text => resolve(text)],
  ['--api-proxy <ip>', 'trusted reverse proxies', proxyIp]
]
const SWITCHES = {
  'allow-inner-sources': 'allow storage and webhooks at private addresses, for every user',
  'auto-topup': 'issue ByteChips as your own jobs need them, without a default budget'
}

function parseAdmitted(text: string): AdmittedWorkers {
  const admission = ADMITTED_WORKERS.find(name => name === text)
  if (admission === undefined) throw new InvalidArgumentError(`It must be ${ADMITTED_WORKERS.join(' or ')}.`)
  return admission
}

export function withLabOptions(command: Command): Command {
  for (const [name, description] of Object.entries(SWITCHES))
    command
      .option(`--${name}`, `${description}; remembered until --no-${name}`)
      .addOption(new Option(`--no-${name}`).hideHelp())
  for (const [flags, description, parse] of VALUES)
    command.option(flags, `${description}; remembered until "${NONE}"`, text => (text === NONE ? NONE : parse(text)))
  return command
}

export function namesLabOptions(command: LabOptions): boolean {
  return NAMES.some(name => command[name] !== undefined)
}

export async function readLabOptions(dataDir: string): Promise<LabOptions> {
  return (await readMembership(join(dataDir, FILE), Remembered, 'remove it, and give the options again')) ?? {}
}

/** Stores the options that were given, and restarts a coordinator that has others. Its jobs continue. */
export async function rememberLabOptions(dataDir: string, command: LabOptions): Promise<void> {
  if (!namesLabOptions(command)) return
  const before = await readLabOptions(dataDir)
  const entries = NAMES.map(name => [name, command[name] ?? before[name]] as const)
  const options: LabOptions = Object.fromEntries(entries.filter(([, value]) => value !== NONE && value !== false))
  if (JSON.stringify(options) === JSON.stringify(before)) return
  // an unusable certificate would keep the coordinator from starting
  await remoteApiOf(options)
  await ensurePrivateDirectory(dataDir)
  await replaceFile(join(dataDir, FILE), JSON.stringify(options, undefined, 2))
  if ((await runningNode('coordinator', dataDir)) === undefined) return
  const manager = await managerOf('coordinator', dataDir)
  if (await isDetachedNode(dataDir)) {
    await stopBackgroundNode('coordinator', dataDir)
    await startBackgroundNode('coordinator', dataDir)
  } else if (manager !== undefined) {
    const outcome = await startService(manager, 'coordinator', dataDir)
    if (outcome.kind === 'trouble') throw new NightshiftError('NS_E_CLUSTER', outcome.why, { remedy: outcome.remedy })
  } else say('the options apply once you restart the coordinator')
}
