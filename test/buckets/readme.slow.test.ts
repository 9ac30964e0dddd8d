import { execFile, execFileSync } from 'node:child_process'
import { mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { PutObjectCommand, S3Client } from '@aws-sdk/client-s3'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { type DataServer, freePort, SERVERS, startDataServer, NOT_INSTALLED_HINT } from '../support/data-servers.ts'
import { Api, type StartedNode, startNode } from '../support/nodes.ts'

const run = promisify(execFile)
const REGION = 'eu-west-1'

/** Returns the code block that follows `text`. */
async function codeBelow(text: string, file = 'README.md'): Promise<string> {
  const page = await readFile(file, 'utf8')
  const code = /\n\n((?: {4}.*\n|\n)+)/.exec(page.slice(page.indexOf(text)))?.[1]
  if (!page.includes(text) || code === undefined) throw new Error(`${file} has no code below "${text}"`)
  return code.replace(/^ {4}/gm, '')
}

describe.skipIf(SERVERS.s3 === undefined)(
  `the README, typed in on another machine${SERVERS.s3 === undefined ? `: minio ${NOT_INSTALLED_HINT}` : ''}`,
  () => {
    let dir: string
    let buckets: DataServer
    let coordinator: StartedNode
    let worker: StartedNode
    let env: NodeJS.ProcessEnv
    const here = (...names: readonly string[]): string => join(dir, 'desk', ...names)

    beforeAll(async () => {
      dir = await mkdtemp(join(tmpdir(), 'nightshift-readme-'))
      await mkdir(join(dir, 's3/my-bucket'), { recursive: true })
      buckets = await startDataServer('s3', join(dir, 's3'), REGION)
      const { accessKey: accessKeyId, secretKey: secretAccessKey } = buckets.login
      const credentials = { accessKeyId, secretAccessKey }
      const client = new S3Client({ region: REGION, endpoint: buckets.url, forcePathStyle: true, credentials })
      const Body = Array.from({ length: 1000 }, (_, i) => `${i + 1}\n`).join('')
      await client.send(new PutObjectCommand({ Bucket: 'my-bucket', Key: 'in/numbers.txt', Body }))
      client.destroy()

      const [cert, key] = [join(dir, 'cert.pem'), join(dir, 'key.pem')]
      const subject = ['-subj', '/CN=nightshift', '-addext', 'subjectAltName=IP:127.0.0.1']
      const kind = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes', '-days', '2']
      execFileSync('openssl', ['req', '-x509', ...kind, ...subject, '-keyout', key, '-out', cert], { stdio: 'ignore' })
      const address = `127.0.0.1:${await freePort()}`
      const tls = ['--api-listen', address, '--tls-cert', cert, '--tls-key', key]
      coordinator = await startNode('coordinator', join(dir, 'c'), ['--allow-inner-sources', ...tls])
      const peers = coordinator.addresses.flatMap(peer => ['--peer', peer])
      worker = await startNode('worker', join(dir, 'w'), peers)

      // A machine with only the CLI installed.
      await mkdir(here('bin'), { recursive: true })
      const program = `#!/bin/sh\nexec '${process.execPath}' '${resolve('dist/cli/main.js')}' "$@"\n`
      await writeFile(here('bin/nightshift'), program, { mode: 0o755 })
      await mkdir(here('node_modules'))
      await symlink(resolve('.'), here('node_modules/nightshift'))
      env = { PATH: `${here('bin')}:${process.env['PATH'] ?? ''}`, HOME: here(), CURL_CA_BUNDLE: cert, NO_COLOR: '1' }
      const { apiKey } = await (await Api.of(coordinator.dataDir)).call('POST', '/v1/auth/api_key', { name: 'desk' })
      await writeFile(here('api-key'), String(apiKey))
      await writeFile(here('bucket-key'), buckets.login.secretKey)
      await shell(`nightshift login https://${address} --ca ${cert} --key-file api-key
        nightshift secret set my-keys --access-key ${buckets.login.accessKey} --secret-key-file bucket-key \\
          --param endpoint=${buckets.url}`)
    })
    afterAll(async () => {
      await Promise.all([worker.stop(), coordinator.stop()])
      await buckets.close()
      await rm(dir, { recursive: true, force: true })
    })

    /** Runs a script with `set -e` and returns its stdout. */
    async function shell(script: string): Promise<string> {
      return (await run('bash', ['-euo', 'pipefail', '-c', script], { cwd: here(), env })).stdout
    }

    it('makes an app and runs it, from the shell and from a program', async () => {
      // This machine has logged in to a coordinator, so it starts none of its own.
      await shell((await codeBelow('## Run a job')).replace(/^nightshift up\b.*\n/, ''))
      expect(JSON.parse(await readFile(here('result/total.json'), 'utf8'))).toMatchObject({ lines: 1000 })
      await rm(here('result'), { recursive: true })
      await writeFile(here('run.mjs'), await codeBelow('In TypeScript or JavaScript'))
      await shell('node run.mjs')
      expect(await readdir(here('result'))).not.toEqual([])
    })

    it('runs a job with curl, from a bucket to a bucket', async () => {
      const script = await codeBelow('With curl, from a bucket to a bucket', 'docs/sources.md')
      expect(await shell(script)).toMatch(/JOB_STATE_COMPLETE\n$/)
      expect(await readdir(join(dir, 's3/my-bucket/out'))).not.toEqual([])
    })
  }
)
