import type { Command } from 'commander'
import { makeBundle } from '../cluster/bundle/archive.ts'
import { type Run, withOutput } from './options.ts'
import { type CommandOptions, printResult, say } from './output.ts'

export function define(command: Command, run: Run): void {
  withOutput(command).argument('[dir]', 'where to write the archive', '.').action(run(bundle))
}

async function bundle(dir: string, { output }: CommandOptions): Promise<void> {
  const file = await makeBundle(dir, say)
  printResult(output, { file }, file)
}
