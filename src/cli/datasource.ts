import type { Command } from 'commander'
import { findCoordinator } from '../sdk/client/connect.ts'
import { locationOf } from '../model/address.ts'
import { NightshiftError } from '../model/errors.ts'
import { counted } from '../model/labels.ts'
import { addCommand, type Run, withCoordinator } from './options.ts'
import { type CommandOptions, printResult } from './output.ts'
import { formatBytes } from '../util/format.ts'

export function define(datasource: Command, run: Run): void {
  withCoordinator(
    addCommand(datasource, 'test <address>', "check the coordinator's access to an s3://, gs://, az:// or https:// URL")
  )
    .option('--secret <id>', 'stored secret to authenticate with')
    .action(run(test))
}

interface Directory {
  readonly directories: readonly Directory[]
  readonly files: readonly { readonly path: string; readonly size: string }[]
}

const MAX_LISTED_FILES = 10

async function test(address: string, command: CommandOptions & { readonly secret?: string }): Promise<void> {
  const { data, output, secret } = command
  const dataSource = locationOf(address, secret)
  if (dataSource === undefined)
    throw new NightshiftError('NS_E_USAGE', `${address} is a path of this machine, not an address`, {
      remedy: 'write s3://BUCKET/PATH, gs://…, az://… or https://…'
    })
  const client = await findCoordinator(data)
  const found = await client.post<{ readonly size: string; readonly files: Directory }>(
    '/v1/computing/datasource/test',
    { dataSource, listFiles: true }
  )
  const files = filesIn(found.files)
  printResult(
    output,
    { address, bytes: Number(found.size), files },
    `${counted(files.length, 'file')} with ${formatBytes(Number(found.size))} at ${address}`,
    ...files.slice(0, MAX_LISTED_FILES).map(({ path, size }) => `  ${path}  ${formatBytes(Number(size))}`),
    files.length > MAX_LISTED_FILES && `  and ${files.length - MAX_LISTED_FILES} more`
  )
}

function filesIn({ files, directories }: Directory): Directory['files'] {
  return [...files, ...directories.flatMap(filesIn)]
}
