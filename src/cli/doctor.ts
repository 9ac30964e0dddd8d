import type { Command } from 'commander'
import { type Run, withOutput } from './options.ts'
import { colours, type CommandOptions, EXIT, printResult } from './output.ts'
import { present } from '../util/format.ts'
import type { Severity } from '../cluster/doctor/machine-checks.ts'
import { diagnose, type DoctorReport } from '../cluster/doctor/diagnose.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .option('--data <dir>', 'data folder of the node; default: every node of your user on this machine')
    .option('--no-self-tests', 'do not run a test task on each platform, which takes a few seconds')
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
