import { type Command, InvalidArgumentError, Option } from 'commander'
import { GPU_AMOUNT_RULE, isGpuAmount } from '../../model/gpu.ts'
import { LOCALHOST_MODES, SHARING_MODES } from '../../model/command.ts'
import { NightshiftError } from '../../model/errors.ts'
import { numberIn, repeatable, integerInRange } from '../options.ts'
import { byteChips, settingOption } from '../job/setting-options.ts'
import type { CommandOptions } from '../output.ts'
import {
  type JobCount,
  nonEmpty,
  parseBlockSize,
  parseHalt,
  parseHeader,
  parseJobs,
  parseMemory,
  parseOkCodes,
  parseResults,
  parseTimeout,
  secondsFrom,
  type Timeout,
  unescaped
} from './option-values.ts'
import { MAP_DETERMINISMS, type VerificationOptions } from '../../model/map.ts'
import { withComparisonOptions } from '../job/comparison-options.ts'
import type { CommandRunOptions } from '../../commands/client/types.ts'
import type { InputOptions } from '../../commands/client/template/input-options.ts'

type InputFlags = Omit<InputOptions, 'stdin' | 'stdinLines' | 'warn' | 'cwd'>
type RunFlags = Pick<CommandRunOptions, 'isolated' | 'inPlace' | 'write' | 'overwrite' | 'localhost' | 'share'> &
  Pick<CommandRunOptions, 'image' | 'trust' | 'cores' | 'gpus' | 'priority' | 'budget' | 'chunk' | 'okCodes' | 'halt'>

/** The options of `nightshift map`. Where GNU parallel has an option for the same thing, it has the same name. */
export interface MapOptions extends CommandOptions, VerificationOptions, InputFlags, RunFlags {
  readonly asset?: readonly string[]
  readonly shareAssets?: boolean
  // input
  readonly lines?: readonly string[]
  readonly argFile?: readonly string[]
  readonly rows?: readonly string[]
  readonly grid?: readonly string[]
  readonly null?: boolean
  readonly shuf?: boolean
  // replacement
  readonly maxArgs?: number
  readonly maxReplaceArgs?: number
  readonly maxLines?: number
  readonly X?: boolean
  readonly m?: boolean
  readonly xargs?: boolean
  readonly replace?: string
  readonly plus?: boolean
  readonly quote?: boolean
  // blocks
  readonly pipe?: boolean
  readonly pipepart?: boolean
  readonly block?: number
  readonly recstart?: string
  readonly recend?: string
  // files and environment
  readonly basefile?: readonly string[]
  readonly transferfile?: readonly string[]
  readonly return?: readonly string[]
  readonly trc?: readonly string[]
  readonly env?: readonly string[]
  // execution
  readonly jobs?: JobCount
  readonly network?: boolean
  readonly memory?: number
  readonly retries?: number
  readonly timeout?: Timeout
  readonly delay?: number
  readonly retryFailed?: boolean
  readonly resume?: boolean
  readonly resumeFailed?: boolean
  readonly detach?: boolean
  readonly after?: readonly string[]
  readonly checkpoint?: readonly string[]
  readonly checkpointEvery?: number
  readonly test?: boolean
  // output
  readonly dryRun?: boolean
  readonly v?: boolean
  readonly verbose?: boolean
  readonly tag?: boolean
  readonly tagstring?: string
  readonly lineBuffer?: boolean
  readonly results?: string
  readonly joblog?: string
}

/** GNU parallel's options for what is the default here. */
const IMPLIED = [
  '-k, --keep-order',
  ...'group bar progress eta will-cite no-notice gnu transfer cleanup'.split(' ').map(name => `--${name}`)
]

/** GNU parallel's other spellings. */
const ALIASES = {
  '-P, --max-procs <n>': 'jobs',
  '--xapply': 'link',
  '--dryrun': 'dry-run',
  '-u, --ungroup': 'line-buffer',
  '--linebuffer': 'line-buffer',
  '--tag-string <text>': 'tagstring',
  '--pipe-part': 'pipepart',
  '--blocksize, --block-size <size>': 'block',
  '--halt-on-error <when>': 'halt'
}

/** Common options of GNU parallel that are refused, with the alternative. Any other is an unknown option. */
const UNSUPPORTED = {
  '-S, --sshlogin <host>': 'add the machine with "nightshift join"',
  '--slf, --sshloginfile <file>': 'add the machines with "nightshift join"',
  '--wd, --workdir <dir>': "change the directory in a shell line: 'cd DIR && COMMAND'",
  '--nice <n>': 'put "nice" before the command',
  '--load <load>': 'limit the commands with -j, or the machine with "nightshift config"',
  '--memfree <size>': 'say what one command needs with --memory',
  '--files': 'use --results DIR',
  '--tmpdir <dir>': 'leave it out: output is buffered in the data directory',
  '--round-robin': 'use --block -1 for one block per slot',
  '--rpl <definition>': 'use --plus, or parameter expansion in a shell line'
}

export function withMapOptions(command: Command): Command {
  const hidden = (flags: string, onUse?: (value?: string) => void): void => {
    const option = new Option(flags).hideHelp()
    command.addOption(option)
    if (onUse !== undefined) command.on(`option:${option.name()}`, onUse)
  }
  // commander's types leave out that a command is an EventEmitter
  const events = command as unknown as NodeJS.EventEmitter
  for (const flags of IMPLIED) hidden(flags)
  for (const [flags, name] of Object.entries(ALIASES)) hidden(flags, value => events.emit(`option:${name}`, value))
  for (const [flags, remedy] of Object.entries(UNSUPPORTED))
    hidden(flags, () => {
      throw new NightshiftError('NS_E_USAGE', `${flags.replace(/ <.*/, '')} is not supported`, { remedy })
    })
  command
    .optionsGroup('Input, besides files and globs before "--" and values after ":::":')
    .option('--lines <file>', 'each non-empty line of a file; - is standard input', repeatable)
    .option('-a, --arg-file <file>', 'each line of a file', repeatable)
    .option('--rows <file>', 'each row of a table; {column} stands for a field', repeatable)
    .option(
      '--grid <name=a,b>',
      'each of these values, combined with all other input; {name} stands for it',
      repeatable
    )
    .option('-C, --colsep <regex>', 'split lines into columns')
    .addOption(new Option('--trim <sides>', 'strip whitespace from values').choices(['n', 'l', 'r', 'lr', 'rl']))
    .option('--csv', 'lines are CSV records')
    .option('--header <:>', 'the first line names the columns, or is repeated in each block', parseHeader)
    .option('--skip-first-line', 'ignore the first line')
    .option('-r, --no-run-if-empty', 'skip blank input')
    .option('-0, --null', 'lines end with a null byte, as from "find -print0"')
    .option('-d, --delimiter <text>', 'what ends a line', text => unescaped(nonEmpty(text)))
    .option('--link', 'pair the input sources instead of combining them')
    .option('--shuf', 'take the inputs in random order')
    .optionsGroup('Building commands:')
    .option('-n, --max-args <n>', 'inputs per command', integerInRange(0, 100_000))
    .option(
      '-N, --max-replace-args <n>',
      'like -n, repeating the word around {}; or records per block',
      integerInRange(0, 1e9)
    )
    .option('-L, --max-lines <n>', 'lines per command, or per record of a block', integerInRange(1, 1e9))
    .option('-m', 'as many inputs per command as fit, spread over all slots')
    .option('-X', 'like -m, repeating the word around {}')
    .option('--xargs', 'like -m, in as few commands as possible')
    .option('-I, --replace <text>', 'stands for the input instead of {}', nonEmpty)
    .option('--plus', 'more replacement strings, such as {+.} {##} {%suffix} {/old/new}')
    .option('-q, --quote', 'do not warn of arguments that look like shell syntax')
    .optionsGroup('Splitting data into the standard input of commands:')
    .option('--pipe', 'split standard input')
    .option('--pipepart', 'split the file of -a, without copying it')
    .option('--block <size>', 'size of a block, default 1M; -1 is one block per slot', parseBlockSize)
    .option('--recstart <text>', 'what starts a record', unescaped)
    .option('--recend <text>', 'what ends a record; default a newline', unescaped)
    .optionsGroup('Files and environment:')
    .option('--isolated', 'run as a stored job, with only the named files; the coordinator keeps a copy of the results')
    .option('--in-place', 'run in the real directory, once, without a sandbox')
    .option('--write <dir>', 'another directory that commands may write to', repeatable)
    .option('--overwrite', 'replace and remove files without keeping them as .old')
    .addOption(
      new Option(
        '--share <what>',
        'what other machines may read; default project; with "snapshot" they run their own programs'
      ).choices(SHARING_MODES)
    )
    .option(
      '--bf, --basefile <path>',
      'share this file or directory with other machines, even a credential',
      repeatable
    )
    .option('--tf, --transferfile <name>', 'also send a file per input, such as {.}.srt', repeatable)
    .option('--return <name>', 'an output to accept from an image or untrusted worker, such as {.}.out', repeatable)
    .option('--trc <name>', 'the same as --return', repeatable)
    .option(
      '--env <name>',
      'pass this secret to other machines, or this variable or function to isolated commands',
      repeatable
    )
    .optionsGroup('Execution:')
    .option('--image <name|dir>', 'run in this container image, or in one built from the image.json of this directory')
    .option(
      '--asset <slot=source>',
      'an asset, a ./directory or hf:OWNER/NAME as $ASSETS_DIR/SLOT; implies --isolated',
      repeatable
    )
    .option('--share-assets', 'let untrusted workers get assets that are not public')
    .option('--network', 'allow isolated commands network access; implied when every input is a URL')
    .option('--no-network', 'keep commands from the network and the SSH agent')
    .addOption(
      new Option('--localhost <whose>', 'worker: commands use the localhost of their machine; default caller').choices(
        LOCALHOST_MODES
      )
    )
    .option('-j, --jobs <n>', 'commands at once on all machines together: 4, +2, -1, 200%, or 0 for many', parseJobs)
    .option('--chunk <n>', 'commands sent to a machine at once; default: by measured time', integerInRange(1, 100_000))
    .option(
      '--retries <n>',
      'attempts of a failing command, which may repeat its requests; default 1',
      integerInRange(1, 100)
    )
    .option('--ok-codes <list>', 'the exit codes that mean success, like 0,14; default 0', parseOkCodes)
    .option('--timeout <time>', 'kill a command that runs longer: 90, 5m, or 200% of the median time', parseTimeout)
    .option('--delay <time>', 'minimum time between two starts', secondsFrom(0))
    .option('--halt <when>', 'stop early, like now,fail=1 or soon,fail=10%', parseHalt)
    .option('--cores <n>', 'cores per command', numberIn(0.1, 4096))
    .option('--gpus <n>', 'GPUs per command, or a share like 0.25; see its CUDA_VISIBLE_DEVICES', parseGpus)
    .option('--memory <size>', "memory per command, like 3G; default: a slot's share", parseMemory)
    .option('--budget <byc>', 'maximum total cost on paid workers; default 100, or your balance if lower', byteChips)
    .option('--priority <n>', 'run before your jobs with a lower priority', integerInRange(-100, 100))
    .addOption(
      new Option('--trust <level>', 'open: also on untrusted workers, with verification; default private').choices([
        'open',
        'verified',
        'private',
        'local'
      ])
    )
    .option('--retry-failed', 'run the commands that --joblog lists as failed')
    .option('--resume', 'skip commands that have ended, unless their files changed')
    .option('--resume-failed', 'the same, but run failed commands again')
    .option('--detach', 'print the job id and return; the job goes on, also after a reboot')
    .option('--after <job>', 'read the input and start once this job has completed', repeatable)
    .option('--checkpoint <pattern>', 'files from which a restarted command resumes, such as {.}.ckpt', repeatable)
    .option('--checkpoint-every <time>', 'running time between two checkpoints', secondsFrom(0.1))
    .optionsGroup('With --trust open:')
    .option('--test', 'only repeat two commands on this machine, and print the line that gets their results checked')
    .addOption(settingOption('confidence'))
    .option('--replicas <n>', 'require N matching independent results, regardless of reputation', integerInRange(1, 7))
  return withComparisonOptions(command, MAP_DETERMINISMS)
    .optionsGroup('Output:')
    .option('--dry-run', 'print the commands instead of running them')
    .option('-v', 'print each command before its output')
    .option('-t, --verbose', 'the same, on standard error')
    .option('--tag', 'start each line with the input')
    .option('--tagstring <text>', 'start each line with this text, which may have replacement strings', unescaped)
    .option('--lb, --line-buffer', 'print lines while commands run, not in input order')
    .option('--results <dir>', 'also save the output of each command there', parseResults)
    .option('--joblog <file>', "append a line per command, in GNU parallel's format")
}

function parseGpus(text: string): number {
  if (text.trim() !== '' && isGpuAmount(Number(text))) return Number(text)
  throw new InvalidArgumentError(`It must be ${GPU_AMOUNT_RULE}.`)
}
