import { randomBytes } from 'node:crypto'
import { expect, it } from 'vitest'
import { coordinatorName } from '../../src/model/invitation.ts'
import { readInvitation, readLoginCode, writeInvitation, writeLoginCode } from '../../src/network/invitation.ts'
import { readJoinCode, writeJoinCode } from '../../src/network/join-code.ts'

const PEER = '12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA'
const RELAY = '12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp'
const INVITATION = {
  id: '0123456789abcdef',
  name: "Müller's 氷河 lab",
  peer: PEER,
  addresses: [
    '/dns/lab.example.org/tcp/4600',
    '/ip6/2001:db8::7/tcp/4600',
    `/ip4/192.0.2.7/tcp/4600/p2p/${RELAY}/p2p-circuit`
  ]
}
const NETWORK_KEY = 'ab'.repeat(32)

function codeOf(read: () => unknown): unknown {
  try {
    return read()
  } catch (error) {
    return (error as { code?: string }).code
  }
}

it('reads an invitation back, also after a mail program has wrapped it', () => {
  const text = writeInvitation(INVITATION)
  expect(text).toMatch(/^\w+$/)
  expect(readInvitation(text)).toEqual(INVITATION)
  expect(readInvitation(` ${text.replaceAll(/.{72}/g, '$&\r\n  ')}\n`)).toEqual(INVITATION)
})

it('puts a network key into a login code, and never into an invitation', () => {
  const contact = { ...INVITATION, networkKey: NETWORK_KEY }
  expect(readLoginCode(writeLoginCode(contact))).toEqual(contact)
  expect(writeInvitation(contact)).toBe(writeInvitation(INVITATION))
})

it('rejects every truncation and every changed character', () => {
  const text = writeInvitation(INVITATION)
  for (let at = 0; at < text.length; at++) {
    const changed = text.slice(0, at) + (text[at] === 'x' ? 'y' : 'x') + text.slice(at + 1)
    expect(codeOf(() => readInvitation(changed))).toBe('NS_E_INVITATION')
    expect(codeOf(() => readInvitation(text.slice(0, at)))).toBe('NS_E_INVITATION')
  }
})

it('keeps invitations, login codes and join codes apart', () => {
  const joinCode = writeJoinCode({ addresses: ['/ip4/192.0.2.7/tcp/4600'], endsAt: 1, secret: randomBytes(16) })
  const relabelled = writeLoginCode(INVITATION).replace('nslogin_', 'nsinvite_')
  expect(codeOf(() => readInvitation(joinCode))).toBe('NS_E_INVITATION')
  expect(codeOf(() => readInvitation(relabelled))).toBe('NS_E_INVITATION')
  expect(codeOf(() => readJoinCode(writeInvitation(INVITATION)))).toBe('NS_E_JOIN')
})

it('reduces a name to one line of visible characters', () => {
  expect(coordinatorName(' a\u001b[2J\n\u202eb ')).toBe('a[2J b')
  expect(coordinatorName('🧊'.repeat(100))).toBe('🧊'.repeat(64))
  expect(readInvitation(writeInvitation({ ...INVITATION, name: 'a\nb\u0007' })).name).toBe('a b')
})
