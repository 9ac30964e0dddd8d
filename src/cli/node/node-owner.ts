import type { Command } from 'commander'
import { NightshiftError } from '../../model/errors.ts'
import type { OwnerRules } from '../../model/owner-rules.ts'
import { coordinatorLabel } from '../../model/invitation.ts'
import { counted } from '../../model/labels.ts'
import { readOwnerRules } from '../../node/owner-watch.ts'
import { isPeerId } from '../../protocol/signing.ts'
import type { WorkerStatus } from '../../worker/reports.ts'
import { connectWorker } from '../../sdk/client/connect.ts'
import type { AuctionView } from '../../worker/state.ts'
import { addCommand, parseNonNegativeInt, type Run, parseDurationOption } from '../options.ts'
import { type CommandOptions, printResult, printRows } from '../output.ts'
import { exactTime, reasonText, roundedAmount } from '../../util/format.ts'
import { changeSettings, settingsFile } from '../../node/owner-settings.ts'
import { type ConfigCommand, withOwnerSettings } from './config.ts'
import { workerLines } from './status.ts'

export function defineOwnerCommands(node: Command, run: Run): void {
  const command = (spec: string, description: string): Command =>
    addCommand(node, spec, description).option('--data <dir>', "worker data directory; default: your user's")
  command('pause', 'suspend running tasks and accept no new ones')
    .argument('[time]', 'duration, like 2h; default: until resumed', parseDurationOption)
    .option('--release', 'kill running tasks to free their memory; their chunks are reassigned')
    .action(
      run(async (forMs: number | undefined, given: CommandOptions & { readonly release?: boolean }) =>
        sendOwnerCommand(given, 'pause', { release: given.release === true, forMs })
      )
    )
  for (const [order, description] of [
    ['resume', 'accept work again after pause, finish or drain'],
    ['finish', 'finish running tasks and accept no new ones until resumed'],
    ['drain', 'finish running tasks and accept no new ones until resumed or restarted']
  ] as const)
    command(order, description).action(run(async (given: CommandOptions) => sendOwnerCommand(given, order)))
  command('auctions', "list this worker's recent auctions and why it lost them")
    .option('--limit <n>', 'maximum number of rows', parseNonNegativeInt, 20)
    .action(run(auctions))
  const coordinators = (spec: string, description: string): Command =>
    withOwnerSettings(addCommand(node, spec, description))
  coordinators('block <peer-id>', 'never work for this coordinator').action(run(block))
  coordinators('unblock <peer-id>', 'remove a coordinator from the blocklist').action(run(unblock))
  coordinators('trust <peer-id>', 'allowlist a coordinator; the worker then serves only allowlisted ones').action(
    run(trust)
  )
}

async function sendOwnerCommand({ data, output }: CommandOptions, order: string, body?: object): Promise<void> {
  const status = await (await connectWorker(data)).post<WorkerStatus>(`/v1/owner/${order}`, body)
  printResult(output, status, ...workerLines(status, Date.now()))
}

async function auctions(command: CommandOptions & { readonly limit: number }): Promise<void> {
  const api = await connectWorker(command.data)
  const { auctions: all } = await api.get<{ auctions: readonly AuctionView[] }>('/v1/owner/auctions')
  const { coordinatorNames = {} } = await api.get<WorkerStatus>('/v1/computing/status')
  printRows(command.output, 'auctions', all.slice(0, command.limit), {
    when: ({ at }) => exactTime(at),
    job: ({ job }) => job,
    app: ({ app, description }) => (description === undefined ? app : `${app}: ${description.slice(0, 60)}`),
    coordinator: ({ coordinator }) => coordinatorLabel(coordinator, coordinatorNames[coordinator]),
    asked: ({ asked, times }) =>
      times === 0
        ? 'not asked'
        : `${counted(asked.chunks, 'chunk')}, at most ${roundedAmount(asked.maxPrice)} BYC each` +
          (times > 1 ? `, ${times} times` : ''),
    bid: ({ bid }) => (bid === undefined ? 'none' : `${roundedAmount(bid.price)} BYC, ${bid.slots} at a time`),
    result: ({ state }) => (state === 'bid' ? 'not known yet' : state),
    'lost on': ({ lostOn }) =>
      lostOn === undefined ? '' : `${lostOn.term}, by ${roundedAmount(lostOn.by)} BYC (${lostOn.perMille / 10} %)`,
    why: ({ reason }) => (reason === undefined ? '' : reasonText(reason))
  })
}

export async function block(peer: string, command: ConfigCommand): Promise<void> {
  await changeCoordinators(peer, command, ({ allow, deny }, id) => {
    const others = allow.filter(one => one !== id)
    if (allow.length > 0 && others.length === 0)
      throw new NightshiftError(
        'NS_E_USAGE',
        `${id} was not blocked: it is the only trusted coordinator, and without one this machine works for all others`,
        {
          remedy:
            'stop all work with "nightshift node pause --release", or first trust another coordinator; ' +
            'to work for all others, first run "nightshift config unset coordinators.allow"'
        }
      )
    return { allow: others, deny: [...new Set([...deny, id])] }
  })
}

async function unblock(peer: string, command: ConfigCommand): Promise<void> {
  await changeCoordinators(peer, command, ({ allow, deny }, id) => ({ allow, deny: deny.filter(one => one !== id) }))
}

/** Once one coordinator is trusted, the machine works for trusted ones only. */
async function trust(peer: string, command: ConfigCommand): Promise<void> {
  await changeCoordinators(peer, command, ({ allow, deny }, id) => ({
    allow: [...new Set([...allow, id])],
    deny: deny.filter(one => one !== id)
  }))
}

type CoordinatorLists = OwnerRules['coordinators']

async function changeCoordinators(
  named: string,
  command: ConfigCommand,
  change: (lists: CoordinatorLists, peer: string) => CoordinatorLists
): Promise<void> {
  const peer = await coordinatorPeer(named, command)
  const rules = await readOwnerRules(settingsFile(command))
  const { coordinators } = await changeSettings(command, settings => ({
    ...settings,
    coordinators: change(rules.coordinators, peer)
  }))
  const { allow, deny } = coordinators
  printResult(
    command.output,
    coordinators,
    `works for ${allow.length === 0 ? 'every coordinator' : `these coordinators only: ${allow.join(', ')}`}`,
    deny.length > 0 && `and never for ${deny.join(', ')}`
  )
}

const MIN_ID_SUFFIX_LENGTH = 4

/** Resolves a full peer id, or a unique suffix of a connected coordinator's id as shown by `status`. */
async function coordinatorPeer(named: string, { data }: ConfigCommand): Promise<string> {
  if (isPeerId(named)) return named
  const { coordinators } = await connectWorker(data)
    .then(async api => await api.get<WorkerStatus>('/v1/computing/status'))
    .catch(() => ({ coordinators: [] }))
  const [peer, ...others] = coordinators
    .map(coordinator => coordinator.peer)
    .filter(id => named.length >= MIN_ID_SUFFIX_LENGTH && id.endsWith(named))
  if (peer !== undefined && others.length === 0) return peer
  throw new NightshiftError(
    'NS_E_USAGE',
    `${named} is neither a peer id of this network nor the end of the id of one connected coordinator`,
    {
      remedy:
        'a full id begins with 12D3KooW; ' +
        '"nightshift wallet peers --worker --output json" has those of all that this machine worked for'
    }
  )
}
