import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { readBlock } from '../../src/data/blocks/block-directory.ts'
import { ledgerFileLines } from '../../src/node/ledger-check.ts'
import type { Prng } from '../../src/cluster/chaos/prng.ts'
import { MINT, userAccount } from '../../src/ledger/accounts.ts'
import { checkJournal } from '../../src/ledger/check-journal.ts'
import type { Transfer } from '../../src/ledger/journal-entry.ts'
import { EMPTY_LEDGER, Ledger } from '../../src/ledger/ledger.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { verifySignature } from '../../src/protocol/signing.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import {
  CHAIN_START,
  chainedLine,
  checkMirror,
  verifyChainedLine,
  mirroredValues
} from '../../src/storage/mirror-files.ts'
import { mutateBytes, mutateJson, mutateText } from './mutate.ts'
import type { Target } from './run.ts'
import { acceptsAsync } from './verdicts.ts'

async function folder(): Promise<{ readonly dir: string; readonly close: () => Promise<void> }> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-fuzz-'))
  return {
    dir,
    close: async () => {
      await rm(dir, { recursive: true, force: true })
    }
  }
}

/** Fuzzes a block directory's manifest, parameter schema and template. */
export async function blockFolders(): Promise<Target> {
  const { dir, close } = await folder()
  await mkdir(join(dir, 'app'))
  await writeFile(join(dir, 'app', 'main.py'), 'pass\n')
  const documents = {
    'manifest.json': {
      name: 'words',
      version: '1.0',
      type: 'app',
      description: '',
      entrypoint: 'main.py',
      platform: 'python-wasm',
      platform_config: {},
      device_requirements: { min_cpu: 1 }
    },
    'schema.json': {
      type: 'object',
      properties: { size: { type: 'integer', minimum: 1, default: 5 }, of: { enum: ['a', 'b'] } },
      required: ['size'],
      additionalProperties: false
    },
    'template.json': {
      id: 'words',
      app: 'words@1.0',
      partitioner: 'lines',
      assembler: 'concat',
      params: { app: { size: 1 } }
    }
  }
  return {
    name: 'block folders',
    every: 100,
    feed: async dice => {
      for (const [name, document] of Object.entries(documents))
        await writeFile(join(dir, name), dice.chance(0.5) ? mutateText(dice, document) : JSON.stringify(document))
      return await acceptsAsync(async () => await readBlock(dir))
    },
    close
  }
}

export async function identities(): Promise<Target> {
  const { dir, close } = await folder()
  const { peerId } = await loadIdentity(dir)
  const file = join(dir, 'identity.key')
  const key = await readFile(file)
  return {
    name: 'identity keys',
    every: 100,
    feed: async dice => {
      await writeFile(file, dice.chance(0.9) ? mutateBytes(dice, key) : key)
      return await acceptsAsync(async () => {
        const loaded = await loadIdentity(dir)
        if (loaded.peerId !== peerId) throw new Error(`a damaged key is taken for that of ${loaded.peerId}`)
      })
    },
    close
  }
}

/**
 * Fuzzes database mirrors: mutates bytes, or edits a line and recomputes the hash chain as an attacker with write
 * access would.
 */
export async function mirrors(): Promise<Target> {
  const { dir, close } = await folder()
  const mirrorDir = join(dir, 'mirror')
  const store = await openDurableStore({
    dir: join(dir, 'state'),
    mirrorDir,
    sign: bytes => Promise.resolve({ peer: 'me', signature: Buffer.from(bytes).toString('hex') }),
    log: () => undefined
  })
  for (let i = 0; i < 20; i++)
    await store.batch([
      { key: `k${i % 7}`, value: `v${i}` },
      { key: 'gone', value: i % 2 === 0 ? 'x' : undefined }
    ])
  await store.close()
  const files = new Map<string, string>()
  for (const name of await readdir(mirrorDir))
    files.set(join(mirrorDir, name), await readFile(join(mirrorDir, name), 'utf8'))
  return {
    name: 'mirror files',
    every: 200,
    feed: async dice => {
      const [changed, text] = dice.pick([...files])
      await writeFile(changed, dice.chance(0.5) ? mutateBytes(dice, Buffer.from(text)) : rechained(dice, text))
      try {
        const { damages } = await checkMirror(mirrorDir, () => true)
        const isRead = await acceptsAsync(async () => await mirroredValues(mirrorDir, 'k'))
        return damages.length === 0 && isRead
      } finally {
        await writeFile(changed, text)
      }
    },
    close
  }
}

function rechained(dice: Prng, text: string): string {
  const lines = text.split('\n').filter(line => line !== '')
  const bad = dice.whole(0, lines.length - 1)
  let hash: string = CHAIN_START
  // A batch file's chain continues from the hash given in its header, not from the header's own hash.
  return lines
    .map((line, i) => {
      const { hash: own, ...body } = JSON.parse(line) as { hash: string; chain?: string; batchesAfter?: number }
      const isHeader = i === 0 && body.batchesAfter !== undefined
      const mutated = i === bad ? mutateJson(dice, body) : body
      const again = chainedLine(
        hash,
        typeof mutated === 'object' && mutated !== null && !Array.isArray(mutated) ? mutated : {}
      )
      hash = isHeader ? (body.chain ?? again.hash) : again.hash
      return verifyChainedLine(CHAIN_START, line) === own && i === 0 && i !== bad ? `${line}\n` : again.pieces.join('')
    })
    .join('')
}

/** Fuzzes exported journals line by line. */
export async function journals(): Promise<Target> {
  const { dir, close } = await folder()
  const file = join(dir, 'journal.ndjson')
  const ledger = new Ledger(EMPTY_LEDGER)
  const steps: readonly Transfer[] = [
    { kind: 'direct', debit: MINT, credit: userAccount('u'), amount: 100n, ref: { note: 'opening' } },
    {
      kind: 'hold',
      holdId: 'a'.repeat(32),
      debit: userAccount('u'),
      credit: 'peer:w',
      amount: 10n,
      ref: { job: 'j-a', chunk: 1, epoch: 1 }
    },
    { kind: 'post', holdId: 'a'.repeat(32), ref: { job: 'j-a', chunk: 1, epoch: 1 } }
  ]
  const lines = steps.map((step, i) =>
    JSON.stringify(ledger.apply({ key: `k${i}`, at: i, incarnation: 1, transfers: [step] }).entry)
  )
  return {
    name: 'journals',
    every: 50,
    feed: async dice => {
      const changed = lines.map(line => (dice.chance(0.4) ? mutateText(dice, JSON.parse(line)) : line))
      await writeFile(file, dice.chance(0.1) ? lines.join('\n') : changed.join('\n'))
      return await acceptsAsync(async () => await checkJournal(ledgerFileLines(file), { verify: verifySignature }))
    },
    close
  }
}

export async function endpoints(): Promise<Target> {
  const { dir, close } = await folder()
  return {
    name: 'endpoint files',
    every: 100,
    feed: async dice => {
      await writeFile(
        join(dir, 'api.json'),
        mutateText(dice, { url: 'http://127.0.0.1:1234', token: 'dG9rZW4', pid: 5 })
      )
      return await acceptsAsync(async () => await readEndpoint(dir))
    },
    close
  }
}
