// Commands and flags of 7e27023. They work, but help does not show them.
import { type Command, InvalidArgumentError, Option } from 'commander'
import {
  coordinatorCommands,
  integerInRange,
  lazyAction,
  numberIn,
  parseNonNegativeInt,
  repeatable,
  type Run,
  withCoordinator,
  withOutput
} from '../../cli/options.ts'
import { currentName } from '../fields.ts'
import { requireImageName } from '../image-name.ts'

const hidden = (flags: string): Option => new Option(flags).hideHelp()
const amount = numberIn(0, 1_000_000_000)

/** Keyed by command path. */
export const LEGACY_FLAGS: Readonly<Record<string, (command: Command, run: Run) => unknown>> = {
  up,
  worker,
  wallet,
  // It was accepted and had no effect.
  'app validate': command => command.addOption(hidden('--data <dir>')),
  'engine validate': command => command.addOption(hidden('--data <dir>')),
  'cluster chaos': command => command.addOption(hidden('--baseline')),
  'job tasks': command => optionOf(command, '--state')?.argParser(currentName),
  'image import': command => {
    optionOf(command, '--name')?.makeOptionMandatory(false)
    command.hook('preAction', () => void requireImageName(command.opts<{ name?: string }>().name))
  },
  'ledger repair': command =>
    command.addOption(hidden('--from-mirror')).hook('postAction', async () => {
      const { fromMirror, data } = command.opts<{ fromMirror?: boolean; data?: string }>()
      if (fromMirror === true) await (await import('./actions.ts')).endQuarantine(data)
    })
}

const optionOf = ({ options }: Command, flag: string): Option | undefined => options.find(({ long }) => long === flag)

/** `up` was `cluster up`, and still is with any of that command's flags. */
function up(command: Command, run: Run): void {
  const ensureCluster = run(lazyAction(async () => (await import('./actions.ts')).ensureCluster))
  for (const option of [
    hidden('--data <dir>'),
    hidden('--workers <n>').argParser(integerInRange(1, 100)),
    hidden('--liars <n>').argParser(parseNonNegativeInt),
    hidden('--slow <n>').argParser(parseNonNegativeInt)
  ])
    command.addOption(option).on(`option:${option.name()}`, () => command.action(ensureCluster))
}

function worker(command: Command): void {
  for (const option of [
    hidden('--tariff <core,gib,gpu>').argParser(tariff),
    hidden('--price-script <file>'),
    hidden('--min-price <byc>').argParser(amount),
    hidden('--max-price <byc>').argParser(amount),
    hidden('--allow-image <pattern>').argParser(repeatable),
    hidden('--deny-image <pattern>').argParser(repeatable),
    hidden('--owner <peer-id>'),
    hidden('--lie'),
    hidden('--secretive'),
    hidden('--slow <ms>').argParser(parseNonNegativeInt),
    hidden('--on-off <n>').argParser(parseNonNegativeInt),
    hidden('--flaky <percent>').argParser(numberIn(0, 100))
  ])
    command.addOption(option)
}

function tariff(text: string): object {
  const amounts = text.split(',').map(amount)
  if (amounts.length !== 3) throw new InvalidArgumentError('It must be three amounts, like 0.75,0.25,4.')
  const [core, gib, gpu] = amounts
  return { core, gib, gpu }
}

function wallet(command: Command, run: Run): void {
  const action = (name: keyof typeof import('../bank/commands.ts')) =>
    run(lazyAction(async () => (await import('../bank/commands.ts'))[name]))
  const add = (spec: string, description: string): Command =>
    withCoordinator(withOutput(command.command(spec, { hidden: true }).description(description)))
  add('deposit <peer> <byc>', 'as a bank: credit a node').action(action('depositCommand'))
  add('redeem <worker-dir>', "redeem a worker's receipts at a bank")
    .option('--out <file>', "save the bank's statements for the payers")
    .action(action('redeemCommand'))
  add('redeemed <file>', "as a payer: book a bank's statements").action(action('redeemedCommand'))

  const net = command.command('net', { hidden: true }).description('cancel the mutual debts of two coordinators')
  const step = coordinatorCommands(net)
  step('propose <peer>', 'sign a proposal to another coordinator')
    .option('--worker <dir>', 'data directory of a worker of yours that it owes, repeatable', repeatable)
    .option('--amount <byc>', 'maximum on each side; default all')
    .requiredOption('--out <file>', 'where to write the proposal')
    .action(action('proposeCommand'))
  step('accept <file>', 'book and sign a proposal')
    .option('--decline', 'decline it instead')
    .requiredOption('--out <file>', 'where to write the answer')
    .action(action('acceptCommand'))
  step('finish <file>', 'book an answer, as the proposer or a bank').action(action('finishCommand'))
}
