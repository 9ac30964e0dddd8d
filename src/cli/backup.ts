import { resolve } from 'node:path'
import type { Command } from 'commander'
import { runningNode } from '../cluster/node-process.ts'
import { NightshiftError } from '../model/errors.ts'
import { counted, shortPeer } from '../model/labels.ts'
import { requireUnused, saveSnapshot } from '../node/backup/backup-directory.ts'
import type { Credential, Restored } from '../node/backup/restore.ts'
import type { BackupSnapshot } from '../node/backup/snapshots.ts'
import { ApiClient } from '../sdk/client/api-client.ts'
import { localCoordinatorDirs } from '../sdk/client/connect.ts'
import { formatBytes, formatDuration, present } from '../util/format.ts'
import { claimMachineRoot, dataDirectory } from '../util/paths.ts'
import { type Run, withOutput } from './options.ts'
import { type CommandOptions, printResult } from './output.ts'
import { readOwnCluster } from '../node/own-cluster.ts'
import { quoted } from '../model/shell-word.ts'
import { interruptibly } from './wait-controller.ts'

/** Longer lists are cut in text output. */
const MAX_LISTED = 20

export function define(command: Command, run: Run): void {
  withOutput(command).option('--data <dir>', "the coordinator's data directory; default: your user's")
  if (command.name() === 'backup') command.argument('<dir>', 'new directory for the backup').action(run(backup))
  else
    command
      .argument('<dir>', 'directory made by "nightshift backup"')
      .option('--revoke-keys', 'revoke every API key and join token, in case one was revoked after the backup')
      .action(run(restore))
}

async function backup(given: string, command: CommandOptions): Promise<void> {
  const dir = resolve(given)
  await requireUnused(dir, 'name a new directory; a backup never replaces another')
  const api = await localCoordinator(command.data)
  const snapshot = await api.post<BackupSnapshot>('/v1/computing/snapshots')
  const bytes = await interruptibly('the copy', async signal => await saveSnapshot(snapshot, dir, signal))
  printResult(
    command.output,
    { dir, takenAt: snapshot.takenAt, bytes },
    `the backup is in ${dir}: ${formatBytes(bytes)}`,
    "  it holds the coordinator's keys and secrets: keep it private, and on another disk",
    `  "nightshift restore ${quoted(given)}" brings it back, here or on another machine`
  )
}

async function localCoordinator(data: string | undefined): Promise<ApiClient> {
  for (const dir of data === undefined ? localCoordinatorDirs().toReversed() : [data]) {
    const endpoint = await runningNode('coordinator', dir)
    if (endpoint !== undefined) return new ApiClient(endpoint)
  }
  throw new NightshiftError('NS_E_NO_COORDINATOR', `no coordinator runs ${data ? `on ${data}` : 'on this machine'}`, {
    remedy: "take the backup on the coordinator's machine, while it runs"
  })
}

async function restore(given: string, command: CommandOptions & { readonly revokeKeys?: boolean }): Promise<void> {
  if (command.data === undefined) claimMachineRoot()
  const dataDir = resolve(command.data ?? dataDirectory('coordinator'))
  const { restoreBackup } = await import('../node/backup/restore.ts')
  const revokeKeys = command.revokeKeys === true
  const restored = await interruptibly(
    'the copy',
    async signal => await restoreBackup(resolve(given), dataDir, { revokeKeys, signal })
  )
  const data = command.data === undefined ? '' : ` --data ${quoted(command.data)}`
  // `up` would add a worker to a coordinator that has had none
  const start = data === '' && (await readOwnCluster(dataDir)) !== undefined ? 'up' : 'coordinator'
  printResult(command.output, restored, ...restoredLines(restored, data, start))
}

/** @param data the --data option for the commands that are suggested */
function restoredLines({ dataDir, peerId, takenAt, valid, revoked }: Restored, data: string, start: string): string[] {
  const named = ({ id, name }: Credential): string => `${id} (${name})`
  const section = (what: string, items: readonly string[], command: string): string[] =>
    items.length === 0
      ? []
      : present(
          `  ${what}: nightshift ${command}${data}`,
          ...items.slice(0, MAX_LISTED).map(item => `    ${item}`),
          items.length > MAX_LISTED && `    and ${items.length - MAX_LISTED} more`
        )
  const keys = valid.keys.map(key => `${named(key)} of ${key.user}`)
  return present(
    `restored the coordinator ${shortPeer(peerId)} to ${dataDir},`,
    `as it was at ${new Date(takenAt).toLocaleString('en-GB')}, ${formatDuration(Date.now() - takenAt)} ago`,
    revoked > 0 && `  revoked: ${counted(revoked, 'credential')}; "nightshift key create" makes new keys`,
    '',
    'Access that you withdrew since then WORKS AGAIN. These are valid; withdraw them again once it runs:',
    ...section('API keys', keys, 'key revoke ID'),
    ...section('join tokens', valid.joinTokens.map(named), 'join-token revoke ID'),
    ...section('invitations', valid.invitations.map(named), 'invite revoke ID'),
    ...section('users', valid.users, 'user change ID --disable'),
    ...section('own machines', valid.ownMachines, 'node dismiss ID'),
    '',
    'Lost, if they came later: top-ups, users, keys, secrets, apps, jobs and joined machines.',
    'Back again: redeemed coupons, deleted secrets and webhooks, and the good name of workers banned since.',
    'Jobs that were running continue from that time.',
    '',
    'What to do next:',
    '  1. make sure that the original no longer runs',
    `  2. start it: nightshift ${start}${data}`,
    `  3. if it says that its ledger is behind: nightshift ledger adopt-receipts${data}`,
    '  4. if its address is new: point its DNS name there, or run "nightshift join --address HOST:PORT"',
    '     on your machines and give volunteers a new invitation'
  )
}
