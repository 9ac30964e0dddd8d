import { hash } from 'node:crypto'
import { readdir } from 'node:fs/promises'
import { expect, it } from 'vitest'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { logInToMockCoordinator } from '../../support/login-elsewhere.ts'

const JOB = 'j-aaaaaaaaaaaaaaaa'
const DATA = 'data'
/** The CLI derives the task id itself. */
const RAN = 'ran as t-aaaaaaaaaaaaaaaa-0'

/** Runs "app test" on a remote coordinator's chunk and returns stderr. */
async function testOnChunk(environment: object): Promise<string> {
  const view = {
    jobId: JOB,
    input: { size: DATA.length, sha256: hash('sha256', DATA), isHere: true },
    environment: { jobId: JOB, taskId: 't-0', ...environment }
  }
  await logInToMockCoordinator(url => (url.includes('/chunks/') ? JSON.stringify(view) : DATA))
  const app = await folder({
    'manifest.json': { name: 'mine', version: '1.0', type: 'app', platform: 'host', entrypoint: 'main.sh' },
    'app/main.sh': 'echo "ran as $TASK_ID" >&2; touch /tmp/scratch\n'
  })
  let stderr = ''
  captureStream('stderr', text => {
    stderr += text
  })
  await runCommand(['node', 'nightshift', 'app', 'test', app, '--chunk', `${JOB}/0`])
  return stderr
}

const onLinux = it.runIf(process.platform === 'linux')

onLinux('runs an app on a chunk from a remote coordinator', async () => {
  expect(await testOnChunk({})).toContain(RAN)
})

onLinux.each(['jobId', 'taskId'])('prevents sandbox option injection through an array in %s', async name => {
  const mine = await folder()
  const options = ['x', '--bind', mine, '/tmp']
  const stderr = await testOnChunk({ [name]: [options.join('\0')] })
  expect(await readdir(mine)).toEqual([])
  expect(stderr).toContain(RAN)
})
