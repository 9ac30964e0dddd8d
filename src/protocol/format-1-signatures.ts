// Documents of data format 1 were signed over other bytes. A migration cannot sign for other peers, nor reach exported
// files, so these encodings stay valid for checking. Nothing new is signed with them.
import { sha256Hex } from '#crypto'

/** Fields in the order of their text. */
const PAYMENT = ['payer', 'payee', 'channel', 'seq', 'cumulative', 'prevHash', 'covers', 'ledger', 'hash']
const CHECKPOINT = ['seq', 'hash', 'accountsRoot', 'at', 'peer']
const ATTESTATION = [
  'jobId',
  'chunk',
  'epoch',
  'worker',
  'coordinator',
  'inputHash',
  'appHash',
  'imageDigest',
  'paramsHash',
  'specHash',
  'resultHash',
  'exitCode'
]

export function format1PaymentText(fields: object): string {
  return JSON.stringify(fields, PAYMENT)
}

/** The signed text of a document whose content shows that it is of format 1. No other text is valid for it. */
export function format1Text(kind: string, content: string | object): string | undefined {
  if (typeof content === 'string')
    return kind === 'payment' && content.startsWith('{"payer":') ? `nightshift/receipt/1\0${content}` : undefined
  return kind === 'checkpoint' && 'accountsRoot' in content
    ? `nightshift/checkpoint/1\0${sha256Hex(JSON.stringify(content, CHECKPOINT))}`
    : undefined
}

/** The text that format 1 signed for a document whose content is the same in all formats. */
export function format1Alternative(kind: string, content: string | object): string | undefined {
  if (typeof content === 'string') return kind === 'payment-ack' ? `nightshift/receipt-ack/1\0${content}` : undefined
  const values = (names: readonly string[]) =>
    names.map(name => (content as Record<string, string | number>)[name] ?? '')
  if (kind === 'attestation') return `nightshift/attestation/1\0${JSON.stringify(values(ATTESTATION))}`
  if (kind === 'incarnation') return `nightshift/boot/1\0${values(['peer', 'incarnation', 'bootId']).join('\0')}`
  return undefined
}
