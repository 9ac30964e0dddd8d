import { type Command, InvalidArgumentError, Option } from 'commander'
import { numberIn, repeatable, wholeIn } from '../options.ts'
import type { CommandOptions } from '../output.ts'

/** The options of `nightshift map`. Where GNU parallel has an option for the same thing, it has the same name. */
export interface MapCommand extends CommandOptions {
  // input
  readonly lines?: readonly string[]
  readonly argFile?: readonly string[]
  readonly rows?: readonly string[]
  readonly grid?: readonly string[]
  readonly colsep?: string
  readonly csv?: boolean
  readonly header?: string
  readonly null?: boolean
  readonly delimiter?: string
  readonly link?: boolean
  readonly maxArgs?: number
  readonly replace?: string
  // what goes along
  readonly basefile?: readonly string[]
  readonly transferfile?: readonly string[]
  readonly env?: readonly string[]
  // how it runs
  readonly jobs?: number
  readonly image?: string
  readonly network?: boolean
  readonly trust?: string
  readonly cores?: number
  readonly memory?: number
  readonly priority?: number
  readonly chunk?: number
  readonly retries: number
  readonly timeout?: number
  readonly halt?: Halt
  // going on
  readonly resume?: boolean
  readonly resumeFailed?: boolean
  // output
  readonly dryRun?: boolean
  readonly tag?: boolean
  readonly lineBuffer?: boolean
  readonly results?: string
  readonly joblog?: string
  readonly overwrite?: boolean
}

/** Tries of a command that fails: the first may have met a passing trouble. */
const USUAL_TRIES = 2

/** Options of GNU parallel that ask for what happens here anyway. */
const ALWAYS = ['-k, --keep-order', '--group', '-q, --quote', '--bar', '--progress', '--eta', '--will-cite']

/** Adds the options of `MapCommand`. */
export function withMapOptions(command: Command): Command {
  for (const flags of ALWAYS) command.addOption(new Option(flags).hideHelp())
  return command
    .optionsGroup('Input, beside files and patterns before "--" and values behind ":::":')
    .option('--lines <file>', 'each line of a file; - is standard input', repeatable)
    .option('-a, --arg-file <file>', 'the same', repeatable)
    .option('--rows <file>', 'each row of a CSV file; {column} stands for its columns', repeatable)
    .option('--grid <name=a,b>', 'each of these values, with each of all other input; {name} stands for it', repeatable)
    .option('-C, --colsep <regex>', 'what separates the columns of a line')
    .option('--csv', 'lines are CSV records')
    .option('--header <regex>', 'the first line names the columns; write ":"', onlyColon)
    .option('-0, --null', 'lines end with a zero byte, as from "find -print0"')
    .option('-d, --delimiter <text>', 'what ends a line')
    .option('--link', 'takes the first value of each input together, then the second ones')
    .option('-n, --max-args <n>', 'so many arguments for one command', wholeIn(1, 100_000))
    .option('-I, --replace <text>', 'stands for the input instead of {}')
    .optionsGroup('What goes along:')
    .option(
      '--bf, --basefile <file>',
      'a file for every command; those the command itself names go by themselves',
      repeatable
    )
    .option('--tf, --transferfile <name>', 'a file beside the input, as in {.}.srt', repeatable)
    .option('--env <name>', 'a variable of this shell', repeatable)
    .optionsGroup('How it runs:')
    .option('--image <name|folder>', 'in this container image, or one made from the image.json in this folder')
    .option('--network', 'commands may use the internet; it is so for input that is all addresses')
    .option('-j, --jobs <n>', 'so many commands at a time, on all machines together', wholeIn(1, 64))
    .option('--chunk <n>', 'so many commands go to a machine at once; default by measured time', wholeIn(1, 100_000))
    .option('--retries <n>', 'how often a command may run until it succeeds', wholeIn(1, 100), USUAL_TRIES)
    .option('--timeout <s>', 'ends a command that takes longer', numberIn(0.1, 86_000))
    .option('--halt <when>', 'ends everything, as in now,fail=1 or now,fail=10%', readHalt)
    .option('--cores <n>', 'cores that a command uses', numberIn(0.1, 4096))
    .option('--memory <gib>', 'memory that a command needs', numberIn(0.01, 65_536))
    .option('--priority <n>', 'goes before your jobs with a lower one', wholeIn(-100, 100))
    .addOption(
      new Option(
        '--trust <level>',
        'open: also on machines of others, with checks; default private: on your own'
      ).choices(['open', 'verified', 'private', 'local'])
    )
    .optionsGroup('Going on after a break:')
    .option('--resume', 'leaves out what has ended, also with an error')
    .option('--resume-failed', 'leaves out what has succeeded')
    .optionsGroup('Output:')
    .option('--dry-run', 'prints the commands and runs none')
    .option('--tag', 'begins each line with the input')
    .option('--lb, --line-buffer', 'prints lines as they come, while commands run, and not in the order of the input')
    .addOption(new Option('-u, --ungroup').implies({ lineBuffer: true }).hideHelp())
    .option('--results <dir>', 'also writes what each command printed to files there')
    .option('--joblog <file>', 'adds a line for each command, as GNU parallel does')
    .option('--overwrite', 'puts all results in place, also over files of yours; else those get another name')
}

function onlyColon(text: string): string {
  if (text !== ':') throw new InvalidArgumentError('Write ":": the first line is the header.')
  return text
}

/** When to end everything before its time. */
interface Halt {
  readonly on: 'fail' | 'success' | 'done'
  /** a number of commands, or a share of all of them */
  readonly count?: number
  readonly share?: number
}

/** Reads `now,fail=1`, `soon,success=10%`, and the older `1` and `2`. */
function readHalt(text: string): Halt {
  if (text === '1' || text === '2') return { on: 'fail', count: 1 }
  const [, on, amount = '', percent] = /^(?:now|soon),(fail|success|done)=(\d+)(%?)$/.exec(text) ?? []
  if ((on !== 'fail' && on !== 'success' && on !== 'done') || Number(amount) < 1)
    throw new InvalidArgumentError('Write it like now,fail=1 or now,fail=10%.')
  return percent === '%' ? { on, share: Number(amount) / 100 } : { on, count: Number(amount) }
}

/** Whether it is time to end, after so many commands have ended. */
export function isHalted(
  { on, count, share = 1 }: Halt,
  { failed, succeeded, total }: { readonly failed: number; readonly succeeded: number; readonly total: number }
): boolean {
  const reached = { fail: failed, success: succeeded, done: failed + succeeded }[on]
  // as GNU parallel does it, a share counts only when a few commands have ended
  return count === undefined ? failed + succeeded >= 3 && reached >= share * total : reached >= count
}
