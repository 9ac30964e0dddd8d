import type { Codec } from '../../kernel/collection.ts'
import { stored } from '../../kernel/stored.ts'
import type { EquivocationProof } from '../../ledger/payment-receipt.ts'
import type { Store } from '../../model/services.ts'
import {
  decodeNetting,
  encodeNetting,
  type NettingDocument,
  type SignedOwnership,
  type Redemption,
  type SignedNetting
} from './documents.ts'
import { type Records, CachedTable } from './table.ts'

type Totals = ReadonlyMap<string, bigint>
type StoredTotals = readonly (readonly [key: string, units: string])[]

/** The part of a worker's receipts that was settled outside this ledger, in units. */
export interface Offsets {
  readonly netted: bigint
  /** by bank */
  readonly redeemed: Totals
}

/** This coordinator's side of its agreements with another one. */
export interface Chain {
  /** of the last answered document */
  readonly seq: number
  readonly hash: string
  readonly last?: SignedNetting
  /** its own unanswered proposal, which binds it: it signs no other with that number */
  readonly open?: SignedNetting
  /** by channel */
  readonly netted: Totals
}

/** Proof that the same debt was both netted and redeemed. */
export interface DoubleUse {
  readonly redemption: Redemption
  readonly receipt: { readonly body: string; readonly signature: string }
  readonly netting: NettingDocument
}

type StoredOffsets = { netted: string; redeemed: StoredTotals }
type StoredChain = { seq: number; hash: string; last?: string; open?: string; netted: StoredTotals }

const writeTotals = (totals: Totals): StoredTotals => [...totals].map(([key, units]) => [key, String(units)])
const readTotals = (totals: StoredTotals): Totals => new Map(totals.map(([key, units]) => [key, BigInt(units)]))
const readNetting = (text?: string) =>
  text === undefined ? undefined : decodeNetting(JSON.parse(text) as NettingDocument)

export const AGREEMENT_CODEC: Codec<SignedNetting> = { toJson: ({ document }) => document, fromJson: decodeNetting }

const OFFSETS = stored('channel-offsets').collection<Offsets, StoredOffsets>({
  toJson: ({ netted, redeemed }): StoredOffsets => ({ netted: String(netted), redeemed: writeTotals(redeemed) }),
  fromJson: ({ netted, redeemed }: StoredOffsets) => ({ netted: BigInt(netted), redeemed: readTotals(redeemed) })
})
const CHAINS = stored('netting').collection<Chain, StoredChain>({
  toJson: ({ seq, hash, last, open, netted }): StoredChain => ({
    seq,
    hash,
    last: last && encodeNetting(last),
    open: open && encodeNetting(open),
    netted: writeTotals(netted)
  }),
  fromJson: ({ seq, hash, last, open, netted }: StoredChain) => ({
    seq,
    hash,
    last: readNetting(last),
    open: readNetting(open),
    netted: readTotals(netted)
  })
})
/** These are bare integers, which `JSON.parse` would round. */
const NETTED_ELSEWHERE: Records<bigint> = {
  put: (channel, units) => ({ key: `netted-elsewhere/${String(channel)}`, value: String(units) }),
  async *entries(store) {
    for await (const [key, text] of store.range({ gte: 'netted-elsewhere/', lt: 'netted-elsewhere0' }))
      yield [key.slice(key.indexOf('/') + 1), BigInt(text)]
  }
}

/** What a coordinator keeps for bank and netting, beside its ledger. */
export type Books = Readonly<Awaited<ReturnType<typeof loadBooks>>>

export async function loadBooks(store: Store) {
  return {
    /** as a bank, by channel: the last redemption, and what its parties have netted */
    redemptions: await CachedTable.load(store, stored('redeemed').collection<Redemption>()),
    nettedElsewhere: await CachedTable.load(store, NETTED_ELSEWHERE),
    /** by worker */
    offsets: await CachedTable.load(store, OFFSETS),
    agreements: await CachedTable.load(
      store,
      stored('netted').collection<SignedNetting, NettingDocument>(AGREEMENT_CODEC)
    ),
    ownerships: await CachedTable.load(store, stored('belonging').collection<SignedOwnership>()),
    doubleUses: await CachedTable.load(store, stored('double-use').collection<DoubleUse>()),
    /** by coordinator */
    chains: await CachedTable.load(store, CHAINS),
    equivocations: await CachedTable.load(store, stored('proof').collection<EquivocationProof>())
  }
}

export const offsetsOf = (books: Books, worker: string): Offsets =>
  books.offsets.get(worker) ?? { netted: 0n, redeemed: new Map() }

export const chainWith = (books: Books, peer: string): Chain =>
  books.chains.get(peer) ?? { seq: 0, hash: '0'.repeat(64), netted: new Map() }

export const sum = (units: Iterable<bigint>): bigint => [...units].reduce((a, b) => a + b, 0n)
export const min = (...units: bigint[]): bigint => units.reduce((a, b) => (a < b ? a : b))
export const max = (...units: bigint[]): bigint => units.reduce((a, b) => (a > b ? a : b))

export const totalOf = ({ netted, redeemed }: Offsets): bigint => netted + sum(redeemed.values())
