import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { pushPython } from '../support/push.ts'

const run = promisify(execFile)

/**
 * Omits checks that a lenient server fails: for ByteNite clients, it accepts numbers as strings and ignores unknown
 * fields.
 */
const CHECKS = [
  'not_a_server_error',
  'status_code_conformance',
  'content_type_conformance',
  'response_schema_conformance',
  'response_headers_conformance'
]
/** Streaming routes, sign-out (which invalidates the test's token) and routes that would run random commands. */
const EXCLUDED_PATHS = '(/events|/live|/images/pull|/signout|/map|/commands)$'

/** Installs schemathesis from PyPI into a virtualenv on first use. */
async function schemathesis(): Promise<string> {
  const dir = join(homedir(), '.cache', 'nightshift-tests', 'schemathesis-4.32')
  const program = join(dir, 'bin', 'st')
  if (!existsSync(program)) {
    await mkdir(dir, { recursive: true })
    await run('python3', ['-m', 'venv', dir])
    await run(join(dir, 'bin', 'pip'), ['install', '--quiet', 'schemathesis==4.32.5'])
  }
  return program
}

describe('the OpenAPI specification', () => {
  let network: LocalNetwork
  let program = ''
  beforeAll(async () => {
    program = await schemathesis()
    network = await localNetwork(0)
    const app = await pushPython(network.api, 'app', 'pass\n', { register: true, manifest: { name: 'fine' } })
    const { id } = await network.api.submit({ name: 'one', app, config: {} })
    // there are no workers, so the log and the results of a running job would be followed forever
    const { id: endedId } = (await network.api.submit({ name: 'ended', app, config: {} })) as { id: string }
    await network.api.call('POST', `/v1/computing/jobs/${endedId}/abort`, {})
    await writeFile(
      join(network.dir, 'schemathesis.toml'),
      `[[operations]]
include-path-regex = "/jobs/[{]id[}]/(logs|chunk-results)$"
parameters = { id = "${endedId}" }
[[operations]]
include-path-regex = "/jobs/.*[{]id[}](?!/(logs|chunk-results)$)"
parameters = { id = "${id as string}" }
[[operations]]
include-path-regex = "/dev/(apps|blocks)/[{]tag[}]"
parameters = { tag = "fine@1.0" }
`
    )
  }, 600_000)
  afterAll(async () => {
    await network.close()
  })

  it.each(['auth', 'wallet', 'dev', 'computing'])(
    'matches the responses under /v1/%s',
    async base => {
      const { url, token } = (await readEndpoint(join(network.dir, 'coordinator'))) ?? { url: '', token: '' }
      const options = [
        ...['--url', url, '--header', `Authorization: ${token}`, '--checks', CHECKS.join(',')],
        ...['--phases', 'coverage,fuzzing', '--max-examples', '25', '--seed', '1', '--no-shrink', '--no-color'],
        ...['--request-timeout', '60', '--continue-on-failure', '--exclude-path-regex', EXCLUDED_PATHS]
      ]
      const { stdout, code } = await run(program, ['run', `${url}/v1/${base}/docs/swagger.json`, ...options], {
        cwd: network.dir,
        maxBuffer: 64 * 1024 * 1024
      }).then(
        ({ stdout }) => ({ stdout, code: 0 }),
        (error: unknown) => error as { readonly stdout: string; readonly code: number }
      )
      expect(code, stdout.slice(stdout.indexOf('= FAILURES')).slice(0, 20_000)).toBe(0)
      // Guard against a run in which every request was rejected.
      expect(stdout).toMatch(/Tested: \d+/)
      expect(stdout).not.toContain('Authentication failed')
    },
    900_000
  )
})
