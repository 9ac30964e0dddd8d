import { type Command, InvalidArgumentError, Option } from 'commander'
import { BYC_PATTERN } from '../../model/bytechip.ts'
import { parseNonNegativeInt, parseNonNegativeNumber, numberIn, repeatable, integerInRange } from '../options.ts'
import type { JobSettings } from '../../model/job.ts'
import { CHANGEABLE_SETTINGS } from '../../model/job-history.ts'
import { pick } from '../../util/pick.ts'
import { parseMemory } from '../map/option-values.ts'
import { withComparisonOptions } from './comparison-options.ts'

/** Adds the options of `JobOptions`. */
export function withJobOptions(command: Command): Command {
  command
    .option('--app <dir|tag>', 'app to run')
    .option('--partitioner <name|dir|tag>', 'splits the input into chunks; default passthrough')
    .option('--assembler <name|dir|tag>', 'merges the chunk results; default passthrough')
    .option('--template <file|id>', 'template.json with blocks and parameters, or a template that was pushed')
    .option(
      '--input <file|dir|address|->',
      'input data; the coordinator itself reads s3://, gs://, az:// and https://, ' +
        'also with a pattern as in s3://bucket/logs/*.gz; - is standard input; ' +
        'job:ID is the output of that job, once it has completed'
    )
    .option('--hidden', 'also send hidden files of the input and app to untrusted workers')
    .option('--secret <id>', 'stored secret for input and output URLs; see "nightshift secret set"')
    .option('--out-secret <id>', 'separate secret for --out')
    .option(
      '--param <key=value>',
      'app.key=value, partitioner.key=value or assembler.key=value, repeatable',
      repeatable
    )
    .option('--name <text>', 'name of the job')
    .option('--confidence <percent>', 'minimum share of correct results; default 99', numberIn(50, 99.999))
  return withComparisonOptions(command)
    .option('--replicas <n>', 'require N matching independent results, regardless of reputation', integerInRange(1, 7))
    .addOption(
      new Option('--trust <level>', 'which workers may run chunks; default open (any worker)').choices([
        'open',
        'verified',
        'private',
        'local'
      ])
    )
    .option('--retries <n>', 'maximum retries per chunk; default 5', integerInRange(0, 100))
    .option('--task-timeout <s>', 'timeout per task; default 300', numberIn(0.001, 86_400))
    .option('--memory <size>', "memory limit per task, like 3G; default: the app's minimum", memoryMiB)
    .option('--job-timeout <s>', 'timeout for the whole job; default none', parseNonNegativeNumber)
    .option('--budget <byc>', 'maximum total cost; default 100, or your balance if lower', byteChips)
    .option('--max-price <byc>', 'maximum price per chunk', byteChips)
    .option('--estimate <s>', 'expected run time per chunk', numberIn(0.001, 86_400))
    .option(
      '--priority <n>',
      'priority among your jobs; lower ones keep 10% of the time; default 0',
      integerInRange(-100, 100)
    )
    .option('--allow-wasm', 'allow python-wasm for blocks on a stock python image')
    .option('--allow-partial', 'deliver partial results if some chunks fail')
    .option('--direct', "leave the data in its buckets; default: if the input exceeds the coordinator's disk")
    .option('--no-direct', 'never write staging keys to the destination')
}

/** Separate from the others, because `cluster chaos` has a seed of its own and no earlier job. */
export function withReuse(command: Command): Command {
  return command
    .option('--reuse <job>', 'take over the results of this job that still hold; without --app, repeat that job')
    .option('--seed <n>', 'fixes CHUNK_SEED; default: that of --reuse, or a random one', parseNonNegativeInt)
}

/** Adds the options of `job update`, which `job retry` takes too. */
export function withSettings(command: Command): Command {
  command
    .option('--budget <byc>', 'maximum total cost, including what is spent', byteChips)
    .option('--max-price <byc>', 'maximum price per chunk', byteChips)
    .option('--task-timeout <s>', 'timeout per task', numberIn(0.001, 86_400))
    .option('--job-timeout <s>', 'timeout for the whole job; 0 for none', parseNonNegativeNumber)
    .option('--retries <n>', 'maximum retries per chunk', integerInRange(0, 100))
    .option('--priority <n>', 'priority among your jobs', integerInRange(-100, 100))
    .option('--memory <size>', 'memory limit per task, like 3G', memoryMiB)
  return withComparisonOptions(command)
    .option('--allow-partial', 'deliver partial results if some chunks fail')
    .option('--no-allow-partial', 'fail if a chunk fails')
}

export type SettingOptions = Omit<JobSettings, 'memoryMiB'> & { readonly memory?: number }

export function settingsIn(options: SettingOptions): JobSettings {
  return pick({ ...options, memoryMiB: options.memory }, CHANGEABLE_SETTINGS)
}

function memoryMiB(text: string): number {
  const mib = Math.ceil(parseMemory(text) * 1024)
  if (mib >= 512 && mib <= 4 * 1024 ** 2) return mib
  throw new InvalidArgumentError('It must be a size from 512M to 4T, like 3G.')
}

/** Validates a ByteChip amount, which the API takes as a string. */
export function byteChips(text: string): string {
  if (!BYC_PATTERN.test(text))
    throw new InvalidArgumentError('It must be an amount of ByteChips such as 2.5, with at most 9 decimals.')
  return text
}
