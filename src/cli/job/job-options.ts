import { type Command, InvalidArgumentError, Option } from 'commander'
import { BYC_PATTERN } from '../../model/bytechip.ts'
import { anyNumber, numberIn, repeatable, wholeIn } from '../options.ts'

/** Adds the options of `JobOptions`. */
export function withJobOptions(command: Command): Command {
  return command
    .option('--app <dir|tag>', 'the app')
    .option('--partitioner <name|dir|tag>', 'cuts the input into chunks; default passthrough')
    .option('--assembler <name|dir|tag>', 'makes one result of many; default passthrough')
    .option('--template <file|id>', 'template.json with blocks and parameters, or a template that was pushed')
    .option(
      '--input <file|dir|address|->',
      'input data; the coordinator itself reads s3://, gs://, az:// and https://, ' +
        'also with a pattern as in s3://bucket/logs/*.gz; - is standard input'
    )
    .option('--hidden', 'send hidden files of the input folder, and of the app, to machines of others too')
    .option('--secret <id>', 'the stored secret for these addresses; see "nightshift secret set"')
    .option('--out-secret <id>', 'another one for that of --out')
    .option(
      '--param <key=value>',
      'app.key=value, partitioner.key=value or assembler.key=value, repeatable',
      repeatable
    )
    .option('--name <text>', 'name of the job')
    .option('--confidence <percent>', 'least share of results that must be right; default 99', numberIn(50, 99.999))
    .option(
      '--replicas <n>',
      'exactly this many independent results must agree, whatever is known of the workers',
      wholeIn(1, 7)
    )
    .addOption(
      new Option('--trust <level>', 'who may get chunks; open, the default, means anyone').choices([
        'open',
        'verified',
        'private',
        'local'
      ])
    )
    .option('--retries <n>', 'further attempts a chunk may cost; default 5', wholeIn(0, 100))
    .option('--task-timeout <s>', 'longest run of one task; default 300', numberIn(0.001, 86_400))
    .option('--job-timeout <s>', 'longest life of the job; default none', anyNumber)
    .option('--budget <byc>', 'most the job may cost; default 100, or what you have', byteChips)
    .option('--max-price <byc>', 'most one chunk may cost', byteChips)
    .option('--estimate <s>', 'run time of one chunk, where you know it', numberIn(0.001, 86_400))
    .option(
      '--priority <n>',
      'your jobs with a higher one go first, the others keep a tenth of the time; default 0',
      wholeIn(-100, 100)
    )
    .option('--allow-wasm', 'blocks on a stock python image may run in python-wasm')
    .option('--allow-partial', 'deliver what succeeded when some chunks failed')
}

/** An amount as the API takes it. */
function byteChips(text: string): string {
  if (!BYC_PATTERN.test(text))
    throw new InvalidArgumentError('It must be an amount of ByteChips such as 2.5, with at most 9 decimals.')
  return text
}
