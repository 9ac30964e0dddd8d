import { counted } from '../../model/labels.ts'
import { untilInterrupted } from '../wait-controller.ts'
import { EXIT, print, printJson, say } from '../output.ts'
import { formatBytes } from '../../util/format.ts'
import type { TestCommand } from './app-test.ts'
import { TERMINAL } from '../terminal.ts'
import { partitionLocally } from '../../sdk/local/partition.ts'

const MAX_LISTED_CHUNKS = 20

/** `nightshift engine test NAME`: runs a built-in partitioner locally. */
export async function testPartitioner(name: string, command: TestCommand): Promise<number> {
  const { out } = command
  const { chunks, warnings } = await partitionLocally(TERMINAL, name, command, untilInterrupted())
  if (command.output === 'json') printJson({ ok: true, files: chunks, out: out ?? null, warnings })
  else {
    print(`${name} makes ${counted(chunks.length, 'chunk')}`)
    for (const { path, size } of chunks.slice(0, MAX_LISTED_CHUNKS)) print(`  ${path}  ${formatBytes(size)}`)
    if (chunks.length > MAX_LISTED_CHUNKS) print(`  and ${chunks.length - MAX_LISTED_CHUNKS} more`)
    if (out === undefined) say('keep them with --out DIR')
  }
  return EXIT.done
}
