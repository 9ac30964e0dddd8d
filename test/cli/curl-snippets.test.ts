import { execFile, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, it, onTestFinished } from 'vitest'
import { folder } from '../support/folder.ts'

it.each(['docs/sources.md', 'docs/api.md', 'src/cli/access/key.ts'])(
  'snippets in %s keep keys and signed URLs out of curl arguments',
  async file => {
    const lines = (await readFile(file, 'utf8')).split('\n').filter(line => /\bcurl -/.test(line))
    const keyed = lines.filter(line => line.includes('Authorization'))
    expect(keyed).not.toEqual([])
    for (const line of keyed) expect(line).toContain(' -H @')
    for (const line of lines) expect(line).not.toMatch(/curl .*\.link/)
  }
)

const hasTools = ['bash', 'curl', 'jq'].every(tool => spawnSync(tool, ['--version']).status === 0)

it.runIf(hasTools).each([
  ['docs/sources.md', 'j-1 -T mine', ''],
  ['docs/api.md', 'j-1 -T mine', ''],
  ['docs/api.md', 'j-1', '/a\nupload-file mine'],
  ['docs/api.md', 'j-1', '/a\nnext\nurl URL/b\noutput mine']
])('snippets in %s prevent curl option injection through job id %j or URL %j', async (file, id, path) => {
  const sent: string[] = []
  const server = createServer((request, response) => {
    void text(request).then(body => {
      sent.push(body)
      const link = `URL${path}`.replaceAll('URL', url)
      response.end(JSON.stringify({ job: { id, state: 'COMPLETE' }, results: [{ link }] }))
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const blocks = (await readFile(file, 'utf8')).split('\n\n')
  // Stub sleep so that polling loops terminate.
  const script = `nightshift() { echo '{"key": "k", "url": "${url}"}'; }; sleep() { exit; }
    ${blocks.find(block => block.includes('api()')) ?? ''}`
  const cwd = await folder({ mine: 'secret' })
  await once(execFile('bash', ['-c', script], { cwd, env: { PATH: process.env['PATH'] } }), 'close')
  expect(sent).not.toEqual([])
  expect(sent).not.toContain('secret')
  expect(await readFile(join(cwd, 'mine'), 'utf8')).toBe('secret')
})

it.runIf(hasTools)('snippets do not pass @FILE to curl as a result URL', async () => {
  const [, filter = ''] = /jq -r '("url ".*)'/.exec(await readFile('docs/api.md', 'utf8')) ?? []
  const input = ['https://a/b', '@key.json'].map(link => JSON.stringify({ results: [{ link }] })).join('')
  expect(spawnSync('jq', ['-r', filter], { input, encoding: 'utf8' }).stdout).toBe('url "https://a/b"\n')
})
