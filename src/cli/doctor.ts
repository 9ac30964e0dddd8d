import type { Command } from 'commander'
import { type Run, withOutput } from './options.ts'
import { colours, type CommandOptions, EXIT, printResult } from './output.ts'
import { present } from '../util/format.ts'
import type { Severity } from '../model/findings.ts'
import { diagnose, type DoctorReport } from '../cluster/doctor/diagnose.ts'

const HELP = `
Each finding has a code and a severity: ok, note, warning or broken. Any broken one sets exit code 1.

  machine      NODE_VERSION ISOLATION VIEW ENGINE EXPOSURE CAPACITY MEMORY_LOW GPU GPU_DRIVER SELF_TEST CHECK_FAILED
  sleep        SLEEPS SLEEPS_AT_WORK SLEEPS_BEFORE_HOURS
  install      NO_PERL NODE_GONE NO_LINGER SERVICE_RESTRICTED
  storage      DATA_FOLDER DISK_SLOW DISK_LOW DISK_FULL OPEN_FILES
  node         NOT_RUNNING NODE_SICK NOT_DIALABLE DIALABLE_UNKNOWN PEER_UNREACHED
  peers        CLOCK_DRIFT CLOCK_UNKNOWN VERSION_OLD PEERS_NEWER PEERS_OLDER
  worker       NO_COORDINATOR COORDINATOR_REFUSED NO_PLATFORM OWNER_STOPS OWNER_LIMITS OWNER_CONFIG
  auctions     NO_AUCTIONS AUCTIONS_LOST AUCTIONS_NOT_ENTERED
  coordinator  NO_WORKERS SHARED_ADDRESS MACHINE_AWAY JOB_WAITING CERTIFICATE_ENDS BACKUP_OLD
  volunteers   VOLUNTEERS_IDLE VOLUNTEERS_FEWER WORKER_BANNED`

export function define(command: Command, run: Run): void {
  withOutput(command)
    .option('--data <dir>', 'node data directory; default: all your nodes on this machine')
    .option('--no-self-tests', 'skip the test task on each platform, which takes a few seconds')
    .addHelpText('after', HELP)
    .action(run(doctor))
}

/** Checks the machine and its nodes. The exit code is 1 when something is broken. */
export async function doctor(command: CommandOptions & { readonly selfTests?: boolean }): Promise<number> {
  const reports = await diagnose(command)
  const checks = reports.flatMap(({ dataDir, findings }) => findings.map(finding => ({ ...finding, dataDir })))
  const isBroken = checks.some(({ severity }) => severity === 'broken')
  printResult(command.output, { broken: isBroken, checks }, ...reports.flatMap(reportLines))
  return isBroken ? EXIT.error : EXIT.done
}

const MARKS: Readonly<Record<Severity, string>> = {
  ok: colours.green('ok'),
  note: colours.dim('..'),
  warning: colours.yellow('--'),
  broken: colours.red('NO')
}

function reportLines({ dataDir, findings }: DoctorReport): string[] {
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
