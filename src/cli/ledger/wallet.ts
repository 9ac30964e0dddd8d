import type { Command } from 'commander'
import { findCoordinator, hasLocalCoordinator, ifCoordinatorRunning } from '../../sdk/client/connect.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { EntryView, LedgerAccess } from '../../coordinator/access/ledger.ts'
import type { MachineRecord, WorkerAccount } from '../../coordinator/reports/views.ts'
import { asNightshiftError, NightshiftError } from '../../model/errors.ts'
import { coordinatorLabel } from '../../model/invitation.ts'
import { shortPeer } from '../../model/labels.ts'
import { readWallet } from '../../node/wallet-file.ts'
import { dataDirectory } from '../../util/paths.ts'
import type { CoordinatorAccount } from '../../worker/reports.ts'
import { saveLogin } from '../access/login.ts'
import { queryOf } from '../connection.ts'
import { defineCoupons } from './coupon.ts'
import { addCommand, coordinatorCommands, integerInRange, parseNonNegativeInt, type Run } from '../options.ts'
import { type Columns, type CommandOptions, EXIT, type Format, print, printResult, printRows } from '../output.ts'
import { exactTime, roundedAmount } from '../../util/format.ts'
import { DAY_MS } from '../../model/units.ts'
import { ignoreCodes } from '../../util/fallible.ts'

export function define(wallet: Command, run: Run): void {
  const command = coordinatorCommands(wallet)
  command('balance', 'show account balances, or earnings on a worker-only machine').action(run(balance))
  command('topup <amount>', "issue ByteChips to a user's account")
    .option('--user <name>', 'account owner; default: you')
    .action(run(topUp))
  command(
    'link <worker> [user]',
    "let a user spend a worker's earnings on this coordinator; omit the user to unlink"
  ).action(run(link))
  addCommand(wallet, 'peers', 'show payments and debts per worker (on a coordinator) or per coordinator (on a worker)')
    .option('--data <dir>', 'data directory of a coordinator or a worker')
    .option('--worker', "use this machine's worker")
    .action(run(peers))
  addCommand(wallet, 'earnings', "show this worker's daily earnings")
    .option('--data <dir>', 'data directory of the worker; default: that of your user')
    .option('--days <n>', 'number of days', integerInRange(1, 400), 30)
    .action(run(earnings))
  addCommand(
    wallet,
    'import <file> [invitation]',
    'log in with the key that a browser exported, to spend its earnings'
  ).action(run(importKey))
  defineCoupons(wallet, run)
  command('transactions', 'list transfers, newest first')
    .option('--account <id>', 'filter by account')
    .option('--limit <n>', 'maximum number of entries', parseNonNegativeInt, 20)
    .action(run(transactions))
}

/** A worker-only machine has no ledger, so its earnings are shown instead. */
async function balance(command: CommandOptions): Promise<number> {
  const coordinators = (await readWallet(command.data ?? dataDirectory('worker')))?.coordinators
  // Prefer the coordinator unless --data names a worker's directory.
  const client =
    coordinators !== undefined && command.data !== undefined
      ? undefined
      : await ifCoordinatorRunning(findCoordinator(command.data))
  if (client !== undefined) return await printAccounts(command, client)
  if (coordinators === undefined) return await printAccounts(command, await findCoordinator(command.data))
  printEarnings(command.output, coordinators)
  return EXIT.done
}

function labelOf({ coordinator, name }: CoordinatorAccount): string {
  return coordinatorLabel(coordinator, name)
}

function printEarnings(format: Format, coordinators: readonly CoordinatorAccount[]): void {
  printRows(format, 'coordinators', coordinators, {
    'earned at': labelOf,
    earned: row => amount(row.earned),
    paid: row => amount(row.receipted),
    'not paid yet': row => amount(row.exposure)
  })
  if (format === 'json' || coordinators.length === 0) return
  print('This is what the worker of this machine has earned. To spend it there: nightshift login INVITATION')
}

/** Small earnings would otherwise be printed with an exponent. */
const EXACT: Intl.NumberFormatOptions = { maximumFractionDigits: 9, useGrouping: false }

/** Administrators see all accounts, others their own. Exits with 4 if the ledger does not balance. */
async function printAccounts(command: CommandOptions, client: Nightshift): Promise<number> {
  type Accounts = { accounts: ReturnType<LedgerAccess['accounts']>; ledger: ReturnType<LedgerAccess['check']> }
  const wallet = await client.get<Accounts>('/v1/wallet/accounts').catch(ignoreCodes('NS_E_FORBIDDEN'))
  if (wallet === undefined) {
    const own = await client.wallet.balance()
    const where = client.isElsewhere ? ` at ${client.label}` : ''
    printResult(
      command.output,
      own,
      `you have ${own.availableBalance.toLocaleString('en', EXACT)} BYC for jobs${where}`
    )
    return EXIT.done
  }
  const { accounts, ledger } = wallet
  // Hide the empty accounts of finished jobs.
  const inUse = accounts.filter(row => row.balance !== '0' || row.pending !== '0' || row.id.startsWith('user:'))
  const columns: Columns<(typeof accounts)[number]> = {
    account: row => row.id,
    what: row => MEANINGS[row.id.split(':')[0] ?? ''] ?? '',
    balance: row => amount(row.balance),
    'free to spend': row => (row.id.startsWith('user:') ? amount(row.available) : '')
  }
  printRows(command.output, 'accounts', inUse, columns, wallet)
  if (command.output !== 'json')
    print(ledger.balanced ? `the ledger balances: ${ledger.issued} BYC issued, every credit has its debit` : ledger.why)
  return ledger.balanced ? EXIT.done : EXIT.verification
}

async function topUp(amount: string, command: CommandOptions & { readonly user?: string }): Promise<void> {
  const { user } = command
  const client = await findCoordinator(command.data)
  const done = await client.post<{ added: string; available: string }>('/v1/wallet/topup', { amount, userId: user })
  printResult(
    command.output,
    done,
    `added ${done.added} BYC; ` +
      `${roundedAmount(done.available)} BYC are there for jobs, and jobs that waited for money go on`
  )
}

/** Account descriptions by id prefix. */
const MEANINGS: Readonly<Record<string, string>> = {
  user: 'account that jobs are paid from',
  escrow: 'taken by a job; the rest comes back',
  peer: 'earned by a worker',
  bank: 'held here for another node',
  mint: 'all that was ever issued'
}

function amount(byc: string): string {
  return `${roundedAmount(byc)} BYC`
}

async function link(peer: string, user: string | undefined, command: CommandOptions): Promise<void> {
  const client = await findCoordinator(command.data)
  const { machine } = await client.get<MachineRecord>(`/v1/computing/machines/${encodeURIComponent(peer)}`)
  const worker = machine.peer
  const done = await client.post<{ available: string }>('/v1/wallet/links', { worker, userId: user })
  printResult(
    command.output,
    { worker, user, ...done },
    user === undefined
      ? `what ${shortPeer(worker)} earns can no longer be spent here`
      : `${user} may spend here what ${shortPeer(worker)} earns; ${amount(done.available)} are there now`
  )
}

/** The key itself is not stored: the browser can go on earning with it. */
async function importKey(file: string, invitation: string | undefined, command: CommandOptions): Promise<void> {
  const { logInWithKeyFile } = await import('../../sdk/login.ts')
  await saveLogin(await logInWithKeyFile(file, invitation), command, true)
}

async function transactions(
  command: CommandOptions & { readonly account?: string; readonly limit: number }
): Promise<void> {
  const client = await findCoordinator(command.data)
  const query = queryOf({ limit: command.limit, account: command.account })
  const { entries } = await client.get<{ entries: readonly EntryView[] }>(`/v1/wallet/entries?${query}`)
  const rows = entries.flatMap(({ seq, at, key, transfers }) =>
    transfers.map(transfer => ({ ...transfer, seq, at, key }))
  )
  const columns: Columns<(typeof rows)[number]> = {
    seq: row => String(row.seq),
    at: row => exactTime(row.at),
    kind: row => row.kind,
    from: row => row.debit,
    to: row => row.credit,
    amount: row => `${row.amount} BYC`,
    what: row => row.key
  }
  printRows(command.output, 'transactions', rows, columns, { entries })
}

/** Queries a running coordinator, or reads a worker's wallet file, which also works offline. */
async function peers(command: CommandOptions & { readonly worker?: boolean }): Promise<void> {
  const dir = command.data ?? (command.worker === true ? dataDirectory('worker') : undefined)
  if (dir !== undefined) {
    const coordinators = (await readWallet(dir))?.coordinators
    if (coordinators !== undefined) {
      printCoordinators(command.output, coordinators)
      return
    }
    if (command.worker === true)
      throw new NightshiftError('NS_E_CONFIG', `no worker has run on ${dir}`, {
        remedy: 'name its data directory with --data'
      })
  }
  // A worker-only machine has no ledger, and a login as a member does not show one.
  const isWorkerOnly = dir === undefined && !(await hasLocalCoordinator())
  const own = isWorkerOnly ? await readWallet(dataDirectory('worker')) : undefined
  await printWorkers(command).catch((error: unknown) => {
    if (own === undefined || !['NS_E_NO_COORDINATOR', 'NS_E_FORBIDDEN'].includes(asNightshiftError(error).code))
      throw error
    printCoordinators(command.output, own.coordinators)
  })
}

/** Reads the wallet file, so the worker need not be running. */
async function earnings(command: CommandOptions & { readonly days: number }): Promise<void> {
  const dir = command.data ?? dataDirectory('worker')
  const wallet = await readWallet(dir)
  if (wallet === undefined)
    throw new NightshiftError('NS_E_NO_WORKER', `no worker has run on ${dir}`, {
      remedy: 'name its data directory with --data'
    })
  const first = new Date(Date.now() - (command.days - 1) * DAY_MS).toISOString().slice(0, 10)
  const days = wallet.days.filter(({ date }) => date >= first)
  printRows(command.output, 'days', days, {
    'day (UTC)': ({ date }) => date,
    earned: ({ earned }) => `${roundedAmount(earned)} BYC`,
    results: ({ accepted }) => String(accepted),
    rejected: ({ rejected }) => (rejected === 0 ? '' : String(rejected))
  })
  const sum = days.reduce((total, { earned }) => total + Number(earned), 0)
  if (command.output !== 'json')
    print(
      `${roundedAmount(String(sum))} BYC in ${command.days} days; "nightshift wallet peers --worker" shows who owes it`
    )
}

async function printWorkers(command: CommandOptions): Promise<void> {
  const client = await findCoordinator(command.data)
  const { workers } = await client.get<{ workers: readonly WorkerAccount[] }>('/v1/wallet/workers')
  printRows(command.output, 'workers', workers, {
    worker: row => shortPeer(row.worker),
    state: row =>
      row.ahead === undefined
        ? (row.refusal?.code ?? (row.connected ? 'connected' : 'away'))
        : `has receipt ${row.ahead.seq}`,
    earned: row => amount(row.paid),
    'signed for': row => amount(row.receipted),
    'confirmed by the worker': row => amount(row.acknowledged),
    'held for running work': row => amount(row.pending),
    'asks for its pay': row => (row.settleAsked ? 'yes' : '')
  })
}

function printCoordinators(format: Format, coordinators: readonly CoordinatorAccount[]): void {
  printRows(format, 'coordinators', coordinators, {
    coordinator: labelOf,
    state: row =>
      row.proof !== undefined
        ? 'banned'
        : (row.rejection?.code ?? row.unfair?.code ?? (row.connected ? 'connected' : 'away')),
    earned: row => amount(row.earned),
    paid: row => amount(row.receipted),
    'not paid yet': row => amount(row.exposure),
    'in work': row => amount(row.leased),
    'may owe': row => amount(row.limit),
    'written off': row => amount(row.lost)
  })
  if (format === 'json') return
  const count = (decayed: number): string => String(Math.round(decayed))
  print('\nRecent results; older ones count less:')
  printRows(format, 'coordinators', coordinators, {
    coordinator: labelOf,
    'results accepted': row => count(row.reputation.accepted),
    paid: row => count(row.reputation.paid),
    'never paid': row => count(row.reputation.unpaid),
    'taken back': row => count(row.reputation.late),
    'rejected without proof': row => count(row.reputation.unexplained),
    'with proof': row => count(row.reputation.contested),
    'fair checks': row => count(row.reputation.fairDraws),
    'false checks': row => count(row.reputation.forged),
    'checks not shown': row => count(row.reputation.missingDraws)
  })
  for (const row of coordinators)
    if (row.unfair !== undefined) print(`this worker takes no new work from ${labelOf(row)}: ${row.unfair.text}`)
}
