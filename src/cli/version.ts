import type { Command } from 'commander'
import { builtCommit, VERSION } from '../util/program-files.ts'
import { type Run, withOutput } from './options.ts'
import { type CommandOptions, printResult } from './output.ts'

export function define(command: Command, run: Run): void {
  withOutput(command).action(run(version))
}

async function version({ output }: CommandOptions): Promise<void> {
  printResult(output, { version: VERSION, commit: builtCommit(), node: process.versions.node }, VERSION)
}
