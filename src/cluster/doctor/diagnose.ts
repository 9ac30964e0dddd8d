import { existsSync } from 'node:fs'
import { basename, join } from 'node:path'
import { ApiClient } from '../../sdk/client/api-client.ts'
import { readEndpoint } from '../../api/endpoint.ts'
import type { ServedWorkerStatus } from '../../api/worker.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { readOwnCluster } from '../../node/own-cluster.ts'
import type { PeerIntroduction } from '../../protocol/transport.ts'
import { dataDirectory } from '../../util/paths.ts'
import { VERSION } from '../../util/program-files.ts'
import { localNodeDirs } from '../../sdk/client/connect.ts'
import type { CoordinatorStatus } from '../node-status.ts'
import { formatDuration } from '../../util/format.ts'
import { stoppedServiceOf } from '../service/service-node.ts'
import { checkDirectory, checkMachine } from './machine-checks.ts'
import {
  checkAuctions,
  checkOwnerFile,
  checkVersions,
  checkWithheld,
  checkWorker,
  type SeenAuction
} from './node-checks.ts'
import { failedSelfTest, runSelfTests } from './self-tests.ts'
import { checkInstallation } from './service-checks.ts'
import { checkSleep } from './sleep-checks.ts'
import { broken, type Finding, ok } from '../../model/findings.ts'
import {
  checkClock,
  checkCoordinator,
  checkOpenFiles,
  checkReachability,
  checkUnreached,
  type DialResult
} from '../../service/problems/checks.ts'
import { isOfLab } from '../../service/problems/lab-checks.ts'
import { quoted } from '../../model/shell-word.ts'

/** Findings about the machine, or about the node of one data directory. */
export interface DoctorReport {
  readonly dataDir?: string
  readonly findings: readonly Finding[]
}

/** Checks this machine, and the node in `data` or else every node of this user. */
export async function diagnose(options: {
  readonly data?: string
  readonly selfTests?: boolean
}): Promise<DoctorReport[]> {
  const dirs = options.data === undefined ? usedDirectories() : [options.data]
  const selfTests = options.selfTests === false ? [] : [runSelfTests()]
  return await Promise.all([
    findingsOf(checkMachine(), checkSleep(options.data ?? dataDirectory('worker')), ...selfTests).then(findings => ({
      findings
    })),
    ...dirs.map(async dataDir => ({
      dataDir,
      findings: await findingsOf(checkNode(dataDir), checkInstallation(dataDir))
    }))
  ])
}

/** A check that throws becomes a finding, so that the others are still reported. */
async function findingsOf(...checks: readonly Promise<readonly Finding[]>[]): Promise<readonly Finding[]> {
  const asFinding = (error: unknown): Finding => {
    const remedy = error instanceof NightshiftError ? error.remedy : 'fix that, and run "nightshift doctor" again'
    return broken('CHECK_FAILED', errorMessage(error), remedy)
  }
  return (await Promise.all(checks.map(async check => await check.catch(asFinding)))).flat()
}

/** Data directories that a node has used, or else the default worker directory. */
function usedDirectories(): readonly string[] {
  const used = localNodeDirs().filter(dir => existsSync(join(dir, 'identity.key')))
  return used.length > 0 ? used : [dataDirectory('worker')]
}

/** Queries the node if it is running, and checks its data directory either way. */
async function checkNode(dataDir: string): Promise<readonly Finding[]> {
  const { findings, pid } = await askNode(dataDir)
  return [...findings, ...(await checkDirectory(dataDir)), ...(await checkOpenFiles(pid))]
}

async function askNode(dataDir: string): Promise<{ readonly findings: readonly Finding[]; readonly pid?: number }> {
  try {
    const endpoint = await readEndpoint(dataDir)
    const hasJoined = (await readOwnCluster(dataDir)) !== undefined
    if (endpoint === undefined)
      return { findings: await notRunning(dataDir, `no node runs on ${dataDir}`, startAdvice(dataDir, hasJoined)) }
    return { findings: await checkRunning(new ApiClient(endpoint), hasJoined), pid: endpoint.pid }
  } catch (error) {
    if (!(error instanceof NightshiftError)) throw error
    if (error.code !== 'NS_E_NO_COORDINATOR') return { findings: [broken('NODE_SICK', error.message, error.remedy)] }
    return {
      findings: await notRunning(
        dataDir,
        `the node of ${dataDir} crashed or was killed`,
        'start it again: it resumes where it stopped. ' +
          'Its log, or "journalctl --user -u nightshift-worker", says how it ended'
      )
    }
  }
}

function startAdvice(dataDir: string, hasJoined: boolean): string {
  const isDefault = [dataDirectory('worker'), dataDirectory('coordinator')].includes(dataDir)
  if (isDefault && hasJoined) return 'start it with "nightshift up"'
  if (isDefault && !existsSync(join(dataDir, 'identity.key')))
    return 'run "nightshift up" on your first machine, and "nightshift join CODE" on the others'
  return (
    `start it with "nightshift worker --data ${quoted(dataDir)}", ` +
    'or "nightshift coordinator" if that is what it is, or as a service with "nightshift service install"'
  )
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

async function checkRunning(api: ApiClient, hasJoined: boolean): Promise<readonly Finding[]> {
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
  if (status.role !== 'worker')
    return [...common, ...checkCoordinator(status), ...(status.problems ?? []).filter(isOfLab)]
  const failures = Object.entries(status.failedSelfTests ?? {}).map(([platform, why]) => failedSelfTest(platform, why))
  const findings = [...common, ...checkWorker(status, hasJoined), ...failures]
  // own machines do not compete for work
  if (hasJoined) return findings
  const { auctions } = await api.get<{ readonly auctions: readonly SeenAuction[] }>('/v1/owner/auctions')
  return [...findings, ...checkWithheld(status), ...checkAuctions(auctions, Date.now())]
}
