import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { RecordingReader, RecordingWriter } from '../../../src/commands/client/jobs/recording.ts'
import { folder } from '../../support/folder.ts'

const OUTPUTS = ['one\n', 'two, in parts\n', 'three\n']

/** Delivers what the recording lacks, in parts of this size. */
function deliver(path: string, partSize: number): void {
  const writer = new RecordingWriter(path)
  for (const [i, text] of OUTPUTS.entries()) {
    for (let at = 0; at < text.length; at += partSize)
      writer.write('stdout', Buffer.from(text.slice(at, at + partSize)), i + 1)
    writer.write('delivered', new Uint8Array(), i + 1)
  }
}

it('has the output of each command once, wherever its first writer was cut off', async () => {
  const path = join(await folder(), 'output')
  deliver(path, 5)
  const whole = readFileSync(path)
  for (let length = 0; length <= whole.length; length++) {
    writeFileSync(path, whole.subarray(0, length))
    deliver(path, 3)
    let printed = ''
    for (const { kind, read } of new RecordingReader(path).frames()) if (kind === 'stdout') printed += read().toString()
    expect(printed, `cut at byte ${length}`).toBe(OUTPUTS.join(''))
  }
})
