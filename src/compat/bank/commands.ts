import { Readable } from 'node:stream'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { type CommandOptions, printResult, printRows, say } from '../../cli/output.ts'
import { readUserTextFile } from '../../fs/read-text.ts'
import { formatByc } from '../../model/bytechip.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { shortPeer } from '../../model/labels.ts'
import { readWallet } from '../../node/wallet-file.ts'
import { saveToUserPath } from '../../fs/replace-file.ts'
import type { Bank } from './coordinator.ts'
import type { SignedOwnership, Redemption } from './documents.ts'
import type { NettingStep } from './routes.ts'
import type { BankedAccount } from './worker.ts'

interface Redeemed {
  readonly redemption: Redemption
  readonly receipt: BankedAccount['receipt']
}
interface Wallet {
  readonly belonging?: SignedOwnership
  readonly coordinators: readonly BankedAccount[]
}

export async function depositCommand(peer: string, amount: string, options: CommandOptions): Promise<void> {
  const result = await post<{ balance: string }>(options, 'deposit', { peer, amount })
  printResult(options.output, result, `${shortPeer(peer)} has ${result.balance} BYC at this bank`)
}

/** Fails only when none of the worker's receipts can be redeemed: its payers need not all use this bank. */
export async function redeemCommand(workerDir: string, options: CommandOptions & { out?: string }): Promise<void> {
  const receipts = (await walletIn(workerDir)).coordinators.flatMap(({ receipt }) => receipt ?? [])
  const done: Redeemed[] = []
  const errors: unknown[] = []
  for (const receipt of receipts)
    await post<Redemption>(options, 'redeem', receipt).then(
      redemption => done.push({ redemption, receipt }),
      (error: unknown) => errors.push(error)
    )
  if (done.length === 0 && errors.length > 0) throw errors[0]
  for (const error of errors) say(`not redeemed: ${errorMessage(error)}`)
  if (options.out !== undefined)
    await save(options.out, done).catch((error: unknown) => {
      // The bank does not issue a statement twice.
      say(`the receipts are redeemed; save this line for the payer:\n${JSON.stringify(done)}`)
      throw error
    })
  const redemptions = done.map(({ redemption }) => redemption)
  printRows(options.output, 'redemptions', redemptions, {
    payer: row => shortPeer(row.payer),
    payee: row => shortPeer(row.payee),
    receipt: row => String(row.seq),
    moved: row => `${formatByc(BigInt(row.amount))} BYC`,
    'in all': row => `${formatByc(BigInt(row.redeemed))} BYC`
  })
}

export async function redeemedCommand(file: string, options: CommandOptions): Promise<void> {
  const text = await readUserTextFile(file)
  const { peerId } = await (await findCoordinator(options.data)).get<{ peerId: string }>('/v1/computing/status')
  let ours: readonly Redeemed[]
  try {
    ours = (JSON.parse(text) as Redeemed[]).filter(({ redemption }) => redemption.payer === peerId)
  } catch (cause) {
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${file} is not a list of redemptions`, {
      remedy: 'use the file that "nightshift wallet redeem --out FILE" wrote',
      cause
    })
  }
  const accounts: ReturnType<Bank['report']>['workers'] = []
  for (const statement of ours) accounts.push(await post(options, 'redeemed', statement))
  printRows(options.output, 'workers', accounts, {
    worker: row => shortPeer(row.worker),
    receipted: row => row.receipted,
    netted: row => row.netted,
    redeemed: row => row.redeemed,
    open: row => row.open
  })
}

export async function proposeCommand(
  peer: string,
  options: CommandOptions & { worker?: string[]; amount?: string; out: string }
): Promise<void> {
  const claims = []
  for (const dir of options.worker ?? []) {
    const { belonging, coordinators } = await walletIn(dir)
    if (belonging === undefined)
      throw new NightshiftError('NS_E_CONFIG', `the worker in ${dir} has no owner`, {
        remedy: 'start it with --owner and the peer id of your coordinator'
      })
    const receipt = coordinators.find(({ coordinator }) => coordinator === peer)?.receipt
    if (receipt !== undefined) claims.push({ receipt, belonging })
  }
  await step(options, 'propose', { peer, claims, amount: options.amount })
  say(`next, at the other coordinator: nightshift wallet net accept ${options.out} --out ANSWER`)
}

export async function acceptCommand(
  file: string,
  options: CommandOptions & { decline?: boolean; out: string }
): Promise<void> {
  await step(options, 'answer', { document: (await readUserTextFile(file)).trim(), accepted: options.decline !== true })
  say(`next, at the other coordinator: nightshift wallet net finish ${options.out}`)
}

export async function finishCommand(file: string, options: CommandOptions): Promise<void> {
  await step(options, 'finish', { document: (await readUserTextFile(file)).trim() })
}

async function step(options: CommandOptions & { out?: string }, name: string, body: object): Promise<void> {
  const result = await post<NettingStep>(options, `net/${name}`, body)
  const { document, amount, seq, claims } = result
  if (options.out !== undefined) await save(options.out, document)
  const outcome = document.answer === undefined ? 'proposed' : document.answer.accepted ? 'netted' : 'declined'
  printResult(
    options.output,
    result,
    `${outcome} ${amount} BYC on each side, number ${seq}`,
    ...claims.map(claim => `  ${claim.amount} BYC of what ${shortPeer(claim.payer)} owes ${shortPeer(claim.payee)}`)
  )
}

async function post<T>({ data }: CommandOptions, path: string, body: object): Promise<T> {
  return await (await findCoordinator(data)).post<T>(`/v1/wallet/${path}`, body)
}

async function save(file: string, value: object): Promise<void> {
  await saveToUserPath(file, async () => Readable.from(`${JSON.stringify(value)}\n`))
}

async function walletIn(dir: string): Promise<Wallet> {
  const wallet = (await readWallet(dir)) as Wallet | undefined
  if (wallet === undefined)
    throw new NightshiftError('NS_E_CONFIG', `no worker has run on ${dir}`, {
      remedy: "name a worker's data directory"
    })
  if (wallet.coordinators.some(({ seq, receipt }) => seq > 0 && receipt === undefined))
    throw new NightshiftError(
      'NS_E_CONFIG',
      `the worker in ${dir} last ran a version that does not list its receipts`,
      { remedy: 'start it once with this version' }
    )
  return wallet
}
