import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { runCommand } from '../../../src/cli/program.ts'
import { captureStream } from '../../support/heard.ts'
import { mockCoordinator } from '../../support/mock-coordinator.ts'

const JOB = {
  id: 'j-aaaaaaaaaaaaaaaa',
  user: 'local',
  name: 'hello',
  state: 'PARTITIONING',
  chunks: { total: 0, done: 0, failed: 0 },
  rate: 0,
  cost: '0',
  verification: { suspect: false },
  warnings: []
}
const LATER = { ...JOB, id: 'x; rm -r ~', state: 'RUNNING', chunks: { total: 20, done: 3, failed: 0 }, cost: '0.5' }

describe('job run after the coordinator disconnects', () => {
  let dir: string
  let server: Server
  let out = ''
  let stderr = ''

  beforeEach(async () => {
    ;[out, stderr] = ['', '']
    dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
    server = mockCoordinator((request, response) => {
      if (request.method === 'POST' || request.url === '/v1/computing/status')
        return response
          .writeHead(200, { 'content-type': 'application/json' })
          .end(JSON.stringify({ job: { id: JOB.id, run: JOB } }))
      response.writeHead(200, { 'content-type': 'text/event-stream' })
      return response.write(`event: job\ndata: ${JSON.stringify(LATER)}\n\n`, () => {
        // The client shares this event loop: let it poll its socket before the timer can fire.
        setImmediate(() => setImmediate(() => setTimeout(() => response.destroy(), 50)))
      })
    }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    await writeFile(
      join(dir, 'api.json'),
      JSON.stringify({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, token: 'token' })
    )
    captureStream('stdout', text => {
      out += text
    })
    captureStream('stderr', text => {
      stderr += text
    })
  })

  afterEach(async () => {
    vi.restoreAllMocks()
    server.closeAllConnections()
    server.close()
    await rm(dir, { recursive: true, force: true })
  })

  it('waits until interrupted, then prints the last known state', async () => {
    const command = ['job', 'run', '--app', 'hello', '--data', dir, '--output', 'json']
    const ended = runCommand(['node', 'nightshift', ...command])
    await vi.waitFor(
      () => {
        expect(stderr).toContain('waiting until it is back')
      },
      { timeout: 60_000 }
    )
    process.emit('SIGINT', 'SIGINT')
    expect(await ended).toBe(130)
    expect(JSON.parse(out)).toMatchObject({
      id: JOB.id,
      state: 'RUNNING',
      chunks: { total: 20, done: 3, failed: 0 },
      out: null,
      cost: '0.5'
    })
    // Resubmitting would pay for the job twice.
    expect(stderr).toContain(`nightshift job wait ${JOB.id} --out job-${JOB.id}/outputs --data ${dir}`)
  })
})
