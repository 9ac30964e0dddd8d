import { join } from 'node:path'
import { type Static, Type } from '@sinclair/typebox'
import { removeFile } from '../fs/remove-tree.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { dialAddresses } from '../model/invitation.ts'
import { readMembership } from './membership-file.ts'
import { pick } from '../util/pick.ts'

const FILE = 'lending.json'

const Text = Type.String({ minLength: 1, maxLength: 4096 })
const BorrowerSchema = Type.Object({
  name: Type.String({ maxLength: 200 }),
  description: Type.Optional(Type.String({ maxLength: 4096 })),
  peer: Text,
  /** the id of the invitation, with which the coordinator lets this worker in */
  invitation: Type.Optional(Type.String({ maxLength: 64 })),
  addresses: Type.Array(Text, { maxItems: 64 }),
  /** the owner's answer about this coordinator's containers; absent if they were never asked */
  containers: Type.Optional(Type.Boolean()),
  /** the answer was given without the warning about sampled limits */
  needsCgroups: Type.Optional(Type.Boolean())
})
const LendingSchema = Type.Object({
  /** machine name; default: the host name */
  name: Type.Optional(Text),
  /** the names under which the owner is ranked on public pages */
  publicName: Type.Optional(Text),
  team: Type.Optional(Text),
  coordinators: Type.Array(BorrowerSchema)
})

/** A coordinator whose invitation the owner has accepted. */
export type Borrower = Static<typeof BorrowerSchema>

/** The only coordinators that a worker serves, as `nightshift lend` stores them in its data directory. */
export type Lending = Static<typeof LendingSchema>

/**
 * Undefined unless the worker was set up by `lend`.
 * @throws NS_E_DATA_CORRUPT
 */
export async function readLending(dataDir: string): Promise<Lending | undefined> {
  const remedy = 'remove it, then run "nightshift lend INVITATION" again; your earnings are kept'
  return await readMembership(join(dataDir, FILE), LendingSchema, remedy)
}

/** Names are read when the worker starts. */
export function hasSameNames(a: Lending, b: Lending): boolean {
  return a.name === b.name && a.publicName === b.publicName && a.team === b.team
}

/** What a worker needs to know about the coordinators that it lends to. */
export function lendingTerms(coordinators: readonly Borrower[]) {
  return {
    addresses: coordinators.flatMap(dialAddresses),
    needsCgroups: coordinators.some(({ needsCgroups }) => needsCgroups === true),
    lentTo: new Map(
      coordinators.map(borrower => [borrower.peer, pick(borrower, ['name', 'description', 'containers', 'invitation'])])
    )
  }
}

export async function writeLending(dataDir: string, lending: Lending): Promise<void> {
  await replaceFile(join(dataDir, FILE), JSON.stringify(lending, undefined, 2))
}

export async function forgetLending(dataDir: string): Promise<void> {
  await removeFile(join(dataDir, FILE))
}
