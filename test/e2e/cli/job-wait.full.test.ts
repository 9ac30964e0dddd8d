import { readdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { CommandFolder, endOf, waitForStderr } from '../../support/command.ts'

interface Up {
  readonly coordinator: { readonly pid: number }
  readonly workers: readonly object[]
}

const RUN = ['job', 'run', '--app', 'sleeper', '--input', 'numbers.txt', '--out']

describe('a command that waits for a job', () => {
  let folder: CommandFolder

  beforeAll(async () => {
    folder = await CommandFolder.make()
    await folder.run(['app', 'new', 'sleeper'])
    const app = `import json, os, time
time.sleep(json.loads(os.environ['APP_PARAMS']).get('seconds', 5))
open(os.environ['TASK_RESULTS_DIR'] + '/done', 'w').write('yes')
`
    await writeFile(join(folder.dir, 'sleeper', 'app', 'main.py'), app)
    await rm(join(folder.dir, 'sleeper', 'schema.json'))
    await rm(join(folder.dir, 'sleeper', 'template.json'))
  })
  afterAll(async () => {
    await folder.run(['cluster', 'down'])
    await folder.remove()
  })

  async function up(...options: readonly string[]): Promise<Up> {
    const { code, stdout, stderr } = await folder.run(['cluster', 'up', '--output', 'json', ...options])
    expect(code, stderr).toBe(0)
    return JSON.parse(stdout) as Up
  }

  it('survives a coordinator restart and fetches the result', async () => {
    const { coordinator } = await up('--workers', '2')
    const run = folder.start([...RUN, 'result'])
    const ended = endOf(run)
    await waitForStderr(run, 'running')
    process.kill(coordinator.pid, 'SIGKILL')
    await waitForStderr(run, 'waiting until it is back')
    expect((await up()).workers).toHaveLength(2)
    const { code, stderr } = await ended
    expect(code, stderr).toBe(0)
    expect(stderr.match(/waiting until/g)).toHaveLength(1)
    expect((await readdir(join(folder.dir, 'result'))).length).toBeGreaterThan(0)
  })

  it('exits nonzero without a result, and prints how to reattach', async () => {
    const run = folder.start([...RUN, 'later'])
    const ended = endOf(run)
    await waitForStderr(run, 'running')
    run.kill('SIGINT')
    const { code, stdout, stderr } = await ended
    expect(code, stderr).toBe(130)
    const id = /j-[a-z2-7]{16}/.exec(stdout)?.[0] ?? ''
    expect(stderr).toContain(`nightshift job wait ${id} --out later`)

    // Jobs survive a cluster stop.
    expect((await folder.run(['cluster', 'stop'])).code).toBe(0)
    expect(await folder.processes()).toEqual([])
    await up()
    expect((await folder.run(['job', 'wait', id, '--out', 'later'])).code).toBe(0)
    expect((await readdir(join(folder.dir, 'later'))).length).toBeGreaterThan(0)

    const long = (await folder.run([...RUN, 'never', '--param', 'app.seconds=600', '--id-only'])).stdout.trim()
    expect(await folder.run(['job', 'get', long])).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('NS_E_JOB_STATE') as string
    })
    expect((await folder.run(['job', 'abort', long])).code).toBe(0)
    expect((await folder.run(['job', 'wait', long, '--out', 'never'])).code).toBe(3)
    expect((await folder.run(['job', 'get', long])).code).toBe(3)
  })
})
