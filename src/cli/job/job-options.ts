import type { Command } from 'commander'
import { repeatable } from '../options.ts'
import type { JobSettings } from '../../model/job.ts'
import { CHANGEABLE_SETTINGS, FLAG_SETTINGS } from '../../model/job-settings.ts'
import { pick } from '../../util/pick.ts'
import { COMPARISON_OPTIONS, withComparisonOptions } from './comparison-options.ts'
import { addSettings, settingOption } from './setting-options.ts'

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
    .option('--no-hidden', 'leave them out instead')
    .option('--secret <id>', 'stored secret for input and output URLs; see "nightshift secret set"')
    .option('--out-secret <id>', 'separate secret for --out')
    .option(
      '--param <key=value>',
      'app.key=value, partitioner.key=value or assembler.key=value, repeatable',
      repeatable
    )
    .option('--name <text>', 'name of the job')
  withAssets(command, 'give the app an asset, a ./directory or hf:OWNER/NAME as $ASSETS_DIR/SLOT')
  const names = FLAG_SETTINGS.filter(name => name !== 'seed' && !COMPARISON_OPTIONS.includes(name))
  return withComparisonOptions(addSettings(command, names, 'submit'))
}

export function withAssets(command: Command, help: string): Command {
  return command
    .option('--asset <slot=source>', `${help}; repeatable`, repeatable)
    .option('--share-assets', 'let untrusted workers get assets that are not public')
}

/** Separate from the others, because `cluster chaos` has a seed of its own and no earlier job. */
export function withReuse(command: Command): Command {
  return command
    .option('--reuse <job>', 'take over the results of this job that still hold; without --app, repeat that job')
    .addOption(settingOption('seed'))
}

/** Adds the options of `job update`, which `job retry` takes too. */
export function withSettings(command: Command): Command {
  const names = CHANGEABLE_SETTINGS.filter(name => !COMPARISON_OPTIONS.includes(name))
  return withComparisonOptions(addSettings(command, names, 'update'))
}

export type SettingOptions = Omit<JobSettings, 'memoryMiB'> & { readonly memory?: number }

export function settingsIn(options: SettingOptions): JobSettings {
  return pick({ ...options, memoryMiB: options.memory }, CHANGEABLE_SETTINGS)
}
