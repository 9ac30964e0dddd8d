import type { Command } from 'commander'
import { findCoordinator, noteRemoteCoordinator } from '../../sdk/client/connect.ts'
import type { CouponView } from '../../api/routes/wallet.ts'
import { readSecret } from '../user-input.ts'
import {
  addCommand,
  coordinatorCommands,
  numberIn,
  parseDurationOption,
  type Run,
  withCoordinator
} from '../options.ts'
import { type CommandOptions, printResult, printRows } from '../output.ts'
import { timeText } from '../../util/format.ts'
import { TERMINAL } from '../terminal.ts'

export function defineCoupons(wallet: Command, run: Run): void {
  const group = wallet.command('coupon').description('create and redeem ByteChip coupons')
  const command = coordinatorCommands(group)
  command('new <amount>', 'create a coupon; its code is shown only once')
    .option('--expires <time>', 'lifetime, like 90d; default: no expiry', parseDurationOption)
    .action(run(create))
  command('redeem <code>', 'credit a coupon to your account; - reads the code from a prompt or stdin').action(
    run(redeem)
  )
  command('list', 'list coupons and who redeemed them').action(run(list))
  withCoordinator(addCommand(wallet, 'rate [price]', 'show or set the price of a ByteChip'))
    .option('--currency <code>', 'currency of the price', 'USD')
    .action(run(rate))
}

async function create(amount: string, command: CommandOptions & { readonly expires?: number }): Promise<void> {
  const { expires, data, output } = command
  const client = await findCoordinator(data)
  const { code, coupon } = await client.post<{ readonly code: string; readonly coupon: CouponView }>(
    '/v1/wallet/coupons',
    { amount, expiresIn: expires === undefined ? undefined : expires / 1000 }
  )
  printResult(
    output,
    { id: coupon.id, code, amount: coupon.amount },
    code,
    `  it is worth ${coupon.amount} BYC; redeem it once with: echo ${code} | nightshift wallet coupon redeem -`
  )
}

async function redeem(given: string, { data, output }: CommandOptions): Promise<void> {
  const client = await findCoordinator(data)
  noteRemoteCoordinator(TERMINAL, client)
  // The code is a bearer token, and process arguments are visible to other local users.
  const code = given === '-' ? (await readSecret('coupon code')).trim() : given
  const { amount } = await client.wallet.redeem(code)
  printResult(output, { amount }, `${amount} BYC were added to your account`)
}

async function list({ data, output }: CommandOptions): Promise<void> {
  const client = await findCoordinator(data)
  const { coupons } = await client.get<{ readonly coupons: readonly CouponView[] }>('/v1/wallet/coupons')
  printRows(output, 'coupons', coupons, {
    'begins with': row => row.id,
    amount: row => `${row.amount} BYC`,
    made: row => timeText(row.createdAt),
    ends: row => timeText(row.expiresAt, 'never'),
    'used by': row => row.redeemedBy ?? ''
  })
}

async function rate(price: string | undefined, command: CommandOptions & { readonly currency: string }): Promise<void> {
  const { currency, data, output } = command
  const client = await findCoordinator(data)
  if (price !== undefined) await client.put('/v1/wallet/exchange_rate', { currency, price: numberIn(0, 1e9)(price) })
  const now = await client.get<{ readonly currency: string; readonly exchangeRate: number }>('/v1/wallet/exchange_rate')
  printResult(
    output,
    now,
    `1 ${now.currency} is ${Number(now.exchangeRate.toPrecision(6))} BYC, ` +
      `and 1 BYC is ${Number((1 / now.exchangeRate).toPrecision(6))} ${now.currency}`
  )
}
