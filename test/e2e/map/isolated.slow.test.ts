import { once } from 'node:events'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { CommandFolder, until } from '../../support/command.ts'

let folder: CommandFolder
const server = createServer((request, response) => response.end(`${request.url}\n`))

const at = (...path: readonly string[]): string => join(folder.dir, ...path)
const address = (path: string): string => `http://127.0.0.1:${(server.address() as AddressInfo).port}${path}`

beforeAll(async () => {
  server.listen(0, '127.0.0.1')
  folder = await CommandFolder.make()
  const up = await folder.run(['cluster', 'up', '--workers', '2'])
  expect(up.code, up.stderr).toBe(0)
})
afterAll(async () => {
  server.closeAllConnections()
  server.close()
  await folder.run(['cluster', 'down', '--yes'])
  await folder.remove()
})

it('resumes a verified job that ended while the client was dead', async () => {
  const line = 'sleep 15; echo $1 | tee über-$1; [ $1 != 2 ]'
  const args = ['--trust', 'open', '--chunk', '1', '--', 'sh', '-c', line, 'sh', '{}', ':::', '1', '2', '3']
  const isAnyOpen = async (): Promise<boolean> =>
    /"(RUNNING|STALLED|ASSEMBLING)"/.test((await folder.run(['job', 'list', '--output', 'json'])).stdout)
  const killed = folder.start(['map', ...args])
  const closed = once(killed, 'close')
  await until(isAnyOpen, 120_000)
  killed.kill('SIGKILL')
  await closed
  await until(async () => !(await isAnyOpen()), 120_000)
  const rest = await folder.run(['map', '--resume', ...args])
  expect(rest, rest.stderr).toMatchObject({ code: 3, stdout: expect.stringMatching(/3\n$/) })
  expect(rest.stderr).toContain('exit code 1')
  expect(rest.stderr).not.toContain('wrote among its files')
  expect(await readFile(at('from-others', 'über-3'), 'utf8')).toBe('3\n')
})

it('runs commands in an image built from a package list', async () => {
  await mkdir(at('tools'))
  await writeFile(at('tools', 'image.json'), '{"debian": ["hello"]}')
  const line = 'hello -g {/}; wget -qO- {}; echo {/} >{/}.txt'
  const ran = await folder.run(['map', '--image', './tools', '--', line, ':::', address('/a'), address('/b')])
  expect(ran, ran.stderr).toMatchObject({ code: 0, stdout: 'a\n/a\nb\n/b\n' })
  expect(await readFile(at('b.txt'), 'utf8')).toBe('b\n')
})
