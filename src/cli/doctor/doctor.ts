import { existsSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { Command } from 'commander'
import { ApiClient } from '../../api/client/api-client.ts'
import { readEndpoint } from '../../api/endpoint.ts'
import type { ServedWorkerStatus } from '../../api/worker.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { PeerIntroduction } from '../../protocol/transport.ts'
import { dataFolder } from '../../util/paths.ts'
import { VERSION } from '../../util/program-files.ts'
import { nodeFolders } from '../connection.ts'
import type { CoordinatorStatus } from '../node/status.ts'
import { type Run, withOutput } from '../options.ts'
import { colours, type CommandOptions, EXIT, formatDuration, present, printResult } from '../output.ts'
import { stoppedServiceOf } from '../service/service-node.ts'
import { broken, checkFolder, checkMachine, checkOpenFiles, type Finding, ok, type Severity } from './doctor-machine.ts'
import {
  checkAuctions,
  checkClock,
  checkCoordinator,
  checkOwnerFile,
  checkReachability,
  checkUnreached,
  checkVersions,
  checkWorker,
  type DialResult,
  type SeenAuction
} from './doctor-node.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .option('--data <dir>', 'data folder of the node; default: every node of your user on this machine')
    .action(run(doctor))
}

/** Findings about the machine, or about the node of one data folder. */
interface Report {
  readonly dataDir?: string
  readonly findings: readonly Finding[]
}

/** Checks the machine and its nodes. The exit code is 1 when something is broken. */
export async function doctor(command: CommandOptions): Promise<number> {
  const folders = command.data === undefined ? usedFolders() : [command.data]
  const reports: Report[] = await Promise.all([
    checkMachine().then(findings => ({ findings })),
    ...folders.map(async dataDir => ({ dataDir, findings: await checkNode(dataDir) }))
  ])
  const checks = reports.flatMap(({ dataDir, findings }) => findings.map(finding => ({ ...finding, dataDir })))
  const isBroken = checks.some(({ severity }) => severity === 'broken')
  printResult(command.output, { broken: isBroken, checks }, ...reports.flatMap(reportLines))
  return isBroken ? EXIT.error : EXIT.done
}

/** Folders in which a node was started before; without any, the one of a future worker. */
function usedFolders(): readonly string[] {
  const used = nodeFolders().filter(folder => existsSync(join(folder, 'identity.key')))
  return used.length > 0 ? used : [dataFolder('worker')]
}

const MARKS: Readonly<Record<Severity, string>> = {
  ok: colours.green('ok'),
  note: colours.dim('..'),
  warning: colours.yellow('--'),
  broken: colours.red('NO')
}

function reportLines({ dataDir, findings }: Report): string[] {
  return [
    dataDir === undefined ? 'this machine' : `the node of ${dataDir}`,
    ...findings.flatMap(({ severity, text, code, remedy }) =>
      present(
        `  ${MARKS[severity]}  ${text}${severity === 'ok' ? '' : ` (${code})`}`,
        remedy !== undefined && `        what to do: ${remedy}`
      )
    )
  ]
}

/** A running node tells most itself; of one that does not run only its folder can be checked. */
async function checkNode(dataDir: string): Promise<readonly Finding[]> {
  const { findings, pid } = await askNode(dataDir)
  return [...findings, ...(await checkFolder(dataDir)), ...(await checkOpenFiles(pid))]
}

async function askNode(dataDir: string): Promise<{ readonly findings: readonly Finding[]; readonly pid?: number }> {
  try {
    const endpoint = await readEndpoint(dataDir)
    if (endpoint === undefined)
      return {
        findings: await notRunning(
          dataDir,
          `no node runs on ${dataDir}`,
          `start it with "nightshift worker --data ${dataDir}", ` +
            'or "nightshift coordinator" if that is what it is, or as a service with "nightshift service install"'
        )
      }
    return { findings: await checkRunning(new ApiClient(endpoint)), pid: endpoint.pid }
  } catch (error) {
    if (!(error instanceof NightshiftError)) throw error
    if (error.code !== 'NS_E_NO_COORDINATOR') return { findings: [broken('NODE_SICK', error.message, error.remedy)] }
    return {
      findings: await notRunning(
        dataDir,
        `the node of ${dataDir} crashed or was killed`,
        'start it again: it goes on where it was. ' +
          'Its log, or "journalctl --user -u nightshift-worker", says how it ended'
      )
    }
  }
}

async function notRunning(dataDir: string, text: string, usualRemedy: string): Promise<readonly Finding[]> {
  const isCoordinator = basename(dataDir) === 'coordinator'
  const service = await stoppedServiceOf(dataDir)
  const remedy =
    service === undefined
      ? usualRemedy
      : `it is installed as a service: "nightshift service start ${service}"; ` +
        '"nightshift service status" says why it stopped'
  return [broken('NOT_RUNNING', text, remedy), ...(isCoordinator ? [] : await checkOwnerFile(dataDir, Date.now()))]
}

async function checkRunning(api: ApiClient): Promise<readonly Finding[]> {
  const status = await api.get<CoordinatorStatus | ServedWorkerStatus>('/v1/computing/status')
  const role = status.role ?? 'coordinator'
  const { peers } = await api.get<{ readonly peers: readonly PeerIntroduction[] }>('/v1/computing/peers')
  const common = [
    ok('RUNNING', `the ${role} runs, for ${formatDuration(status.uptimeMs)}`),
    checkReachability(await api.get<DialResult>('/v1/computing/reachability'), role),
    ...checkUnreached(status.unreached, Date.now()),
    checkClock(peers),
    ...checkVersions(peers, status.version, VERSION)
  ]
  if (status.role !== 'worker') return [...common, ...checkCoordinator(status)]
  const { auctions } = await api.get<{ readonly auctions: readonly SeenAuction[] }>('/v1/owner/auctions')
  return [...common, ...checkWorker(status), ...checkAuctions(auctions, Date.now())]
}
