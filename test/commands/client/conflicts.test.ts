import { expect, it } from 'vitest'
import { type BlindWrite, decide, type Update } from '../../../src/commands/client/conflicts/decide.ts'
import { type FileCall, type FileHistory, useOf } from '../../../src/commands/runtime/observer/file-accesses.ts'

const EXISTING = { wasEmpty: false, wasLookedUp: false, baseSize: 9, tracesReads: true }
const MISSING = { wasEmpty: true, baseSize: 0 }

it.each<[string, FileCall[], Partial<FileHistory>, string]>([
  ['echo >>log', ['append'], {}, 'appended'],
  ['flock 9 9>>log', ['append', 'lock'], {}, 'appended'],
  ['[ -e log ] || : >log; echo >>log', ['replace', 'append'], { ...MISSING, wasLookedUp: true }, 'appended'],
  [': >log; echo >>log', ['replace', 'append'], MISSING, 'overwritten'],
  ['echo >>log; echo >log', ['append', 'replace'], {}, 'overwritten'],
  ['echo >log; cat log', ['replace', 'read'], {}, 'overwritten'],
  ['tar x, of a new file', ['write'], { ...MISSING, baseSize: -1 }, 'overwritten'],
  ['tar x, over a file', ['write', 'replace'], {}, 'overwritten'],
  ['dd conv=notrunc', ['write'], {}, 'read'],
  ['sqlite3', ['update'], {}, 'read'],
  ['sed -i', ['read', 'replace'], {}, 'read'],
  ['mv', ['move'], {}, 'read'],
  ['echo >>log; cat log', ['append', 'read'], {}, 'read'],
  ['an empty file, readable under a lock', ['append-read', 'lock'], MISSING, 'read'],
  ['cat n; echo >n, without traced reads', ['replace'], { wasLookedUp: true, tracesReads: false }, 'unknown'],
  ['[ -e n ]; echo >n, with traced reads', ['replace'], { wasLookedUp: true }, 'overwritten']
])('names the use of a file: %s', (_, calls, history, use) => {
  expect(useOf({ ...EXISTING, ...history, calls })).toBe(use)
})

const APPEND = { use: 'appended', hasConnected: false, lacksBase: false, emptiness: undefined, repeatedLine: undefined }
const REQUEST = { hasConnected: true }

it.each<[string, Partial<BlindWrite>, string | undefined]>([
  ['a log entry', {}, undefined],
  ['an entry in a log that has grown', { lacksBase: true }, undefined],
  ['an entry in a new log', { emptiness: 'unchecked' }, undefined],
  ['an append after a test for emptiness', { emptiness: 'checked' }, 'filled'],
  ['the same after a request', { ...REQUEST, emptiness: 'checked' }, undefined],
  ['a second header after such a test', { ...REQUEST, emptiness: 'checked', repeatedLine: 'text' }, 'filled'],
  ['a repeated first line', { emptiness: 'unchecked', repeatedLine: 'text' }, 'filled'],
  ['the same after a request', { ...REQUEST, emptiness: 'unchecked', repeatedLine: 'text' }, 'repeated-line'],
  ['the same in a table', { ...REQUEST, emptiness: 'unchecked', repeatedLine: 'table' }, 'filled'],
  ['an overwrite', { use: 'overwritten', emptiness: 'unchecked' }, undefined],
  ['a file that is written only if it is missing', { use: 'overwritten', emptiness: 'checked' }, 'filled'],
  ['an overwrite whose first part is gone', { use: 'overwritten', lacksBase: true }, 'stale']
])('decides on a write without a read: %s', (_, facts, verdict) => {
  expect(decide({ ...APPEND, ...facts } as BlindWrite)).toBe(verdict)
})

const OVERTAKEN: Update = {
  use: 'read',
  hasConnected: false,
  isCurrent: false,
  lastChange: 'missed',
  keepsVersions: true,
  wasEdited: false
}

it.each<[string, Partial<Update>, string | undefined]>([
  ['the current version', { isCurrent: true, wasEdited: true }, undefined],
  ['a version that a command has replaced', {}, 'stale'],
  ['the same after a request', REQUEST, 'stale'],
  ["the last command's version", { lastChange: 'seen' }, undefined],
  ['the same, edited since', { lastChange: 'seen', wasEdited: true }, 'edited'],
  ['a file of its own', { use: 'unknown', lastChange: undefined }, undefined],
  ['the same, edited since', { lastChange: undefined, wasEdited: true }, 'edited'],
  ['a shared file that it may have read', { use: 'unknown', lastChange: 'seen' }, 'unknown'],
  ['the same after a request', { ...REQUEST, use: 'unknown', lastChange: 'seen' }, undefined],
  ['the same where no version is kept', { use: 'unknown', lastChange: 'seen', keepsVersions: false }, undefined]
])('decides on an update of %s', (_, facts, verdict) => {
  expect(decide({ ...OVERTAKEN, ...facts })).toBe(verdict)
})
