// `nightshift job steps NAME`, through which the Snakemake plugin runs commands and has their files committed.
//
// Standard input has a `Step` on each line, and standard output a `StepMessage`. The end of the input kills what still
// runs, so nothing outlives the workflow engine.
import { Value } from '@sinclair/typebox/value'
import { linesIn } from '../../fs/text-lines.ts'
import { NightshiftError } from '../../model/errors.ts'
import { findCoordinator, ifCoordinatorRunning } from '../../sdk/client/connect.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { commandMode } from '../../commands/client/run.ts'
import { type Step, StepRunner, StepSchema } from '../../commands/client/steps.ts'
import { withCommandCluster } from '../../sdk/command-target.ts'
import type { CommandOutcome } from '../../commands/client/types.ts'
import { watchOutput } from '../map/execute.ts'
import { writeOutput } from '../map/printing.ts'
import { EXIT, printError } from '../output.ts'
import { TERMINAL } from '../terminal.ts'
import { tryParseJson } from '../../util/json.ts'

type StepMessage =
  /** base64 `data` that a step has printed; all of it comes just before the step's end */
  | { readonly type: 'output'; readonly stream: 'stdout' | 'stderr'; readonly data: string }
  | ({ readonly type: 'end'; readonly seq: number } & Pick<CommandOutcome, 'exitCode' | 'problem' | 'machine'>)
  | { readonly type: 'notice'; readonly text: string }

export async function serveSteps(name: string, env: NodeJS.ProcessEnv): Promise<number> {
  const client = await ifCoordinatorRunning(findCoordinator())
  if ((await commandMode(client, {})) !== 'transaction')
    throw new NightshiftError('NS_E_USAGE', `${name} needs your own machines, and a coordinator on this one`, {
      remedy: 'run "nightshift up" here, or start the workflow on the machine of the coordinator'
    })
  const signal = watchOutput()
  const work = async (connected: Nightshift): Promise<void> => await serve(connected, name, env, signal)
  if (client !== undefined) await work(client)
  else
    await withCommandCluster(
      TERMINAL,
      { mode: 'transaction', jobs: undefined, signal, onTeardownError: printError },
      work
    )
  return EXIT.done
}

async function serve(
  client: Nightshift,
  name: string,
  env: NodeJS.ProcessEnv,
  outputClosed: AbortSignal
): Promise<void> {
  const stop = new AbortController()
  const post = (message: StepMessage): void => void process.stdout.write(lineOf(message))
  const notices = new Set<string>()
  const runner = new StepRunner(
    client,
    { name, cwd: process.cwd(), env },
    {
      signal: AbortSignal.any([stop.signal, outputClosed]),
      onOutcome: sendOutcome,
      onLost: (seq, problem) => post({ type: 'end', seq, exitCode: EXIT.error, problem }),
      onNotice: text => {
        // Each job repeats what holds for all of them.
        if (!notices.has(text)) post({ type: 'notice', text })
        notices.add(text)
      }
    }
  )
  try {
    for await (const line of linesIn(process.stdin.setEncoding('utf8'))) runner.submit(parseStep(line))
  } finally {
    if (!runner.isIdle) stop.abort()
    await runner.close()
  }
}

function parseStep(line: string): Step {
  const step = tryParseJson(line)
  if (Value.Check(StepSchema, step)) return step
  const { path = '', message = '' } = Value.Errors(StepSchema, step).First() ?? {}
  throw new NightshiftError('NS_E_USAGE', `a step is not valid at "${path}": ${message}`, {
    remedy: "check the rule's threads and resources"
  })
}

async function sendOutcome(outcome: CommandOutcome): Promise<void> {
  for (const stream of ['stdout', 'stderr'] as const)
    for await (const bytes of outcome[stream].read())
      await writeOutput('stdout', lineOf({ type: 'output', stream, data: Buffer.from(bytes).toString('base64') }))
  const { command, exitCode, problem, machine } = outcome
  await writeOutput('stdout', lineOf({ type: 'end', seq: command.seq, exitCode, problem, machine }))
}

function lineOf(message: StepMessage): string {
  return `${JSON.stringify(message)}\n`
}
