import { copyFile, readdir, readFile } from 'node:fs/promises'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { PYTHON_ARCHIVE } from '../../containers/support/python.ts'
import { UserMachines } from '../../support/user-machines.ts'

// ByteNite's workflows for an unprivileged user. No registry is reachable: `python:latest` is an imported image.

/** Uses the variables that a generated script defines, and a parameter that its schema does not list. */
const RECASE = `
if __name__ == "__main__":
    with open(chunk_path) as source, open(os.path.join(task_results_dir, "greeting.txt"), "w") as target:
        target.write(getattr(source.read(), app_params["case"])())
`
const FAN_OUT = `import json, os, pathlib, shutil
[source] = pathlib.Path(os.environ["SOURCE_DIR"]).iterdir()
for n in range(json.loads(os.environ["PARTITIONER_PARAMS"])["copies"]):
    shutil.copyfile(source, f"{os.environ['CHUNKS_DIR']}/data_{n}.bin")
`
const DRAW = `import json, os
size = os.path.getsize(os.environ["TASK_DIR"] + "/data.bin")
with open(os.environ["TASK_RESULTS_DIR"] + "/image.txt", "w") as target:
    target.write(f"{json.loads(os.environ['APP_PARAMS'])['prompt']} {os.environ['CHUNK_NUMBER']} {size}")
`
const IMAGES = { 'image_0.txt': 'owl 0 0', 'image_1.txt': 'owl 1 0', 'image_2.txt': 'owl 2 0' }

let machines: UserMachines
let url: string
let key: string

const quote = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`
const cli = async (line: string): Promise<any> => JSON.parse(await machines.output(`nightshift ${line} --output json`))
const read = async (path: string): Promise<string> => await readFile(machines.path(path), 'utf8')

async function write(path: string, content: string | object): Promise<void> {
  const text = typeof content === 'string' ? content : JSON.stringify(content)
  await machines.output(`mkdir -p "$(dirname ${path})"; printf %s ${quote(text)} > ${path}`)
}

async function writeBlock(name: string, script: string, type?: string): Promise<void> {
  await write(`${name}/app/main.py`, script)
  await write(`${name}/manifest.json`, {
    name,
    type,
    version: '0.1',
    platform: 'docker',
    entrypoint: 'main.py',
    platform_config: { container: 'python:latest' },
    device_requirements: { min_cpu: 1, min_memory: 1 }
  })
}

async function writeGreeter(name: string): Promise<void> {
  await cli(`app new ${name}`)
  await writeBlock(name, (await read(`${name}/app/main.py`)).replace(/^if __name__.*/ms, RECASE))
  await write(`${name}/template.json`, {
    id: `${name}-template`,
    app: name,
    partitioner: 'passthrough',
    assembler: 'passthrough'
  })
}

async function filesIn(dir: string): Promise<Record<string, string>> {
  const files: Record<string, string> = {}
  for (const name of await readdir(machines.path(dir)))
    if (!name.startsWith('.')) files[name] = await read(`${dir}/${name}`)
  return files
}

beforeAll(async () => {
  machines = await UserMachines.make()
  await copyFile(PYTHON_ARCHIVE, machines.path('python.tar'))
  await write('hello.txt', 'Hello, Wörld!')
  await machines.up()
  await cli('image import python.tar --name python:latest')
  ;({ url, key } = await cli('key create client'))
})
afterAll(async () => await machines.close())

describe('through the CLI', () => {
  it('runs hello-world, and pulls it again', async () => {
    await writeGreeter('hello-world')
    const { code, stdout, stderr } = await machines.run('nightshift app push hello-world --output json')
    // The self-test ran on the imported image, where the generated example lacks the parameter.
    expect({ code, stderr }, stdout).toEqual({ code: 0, stderr: expect.stringContaining('KeyError') })
    await cli('app activate hello-world')
    expect(await cli('app status hello-world')).toMatchObject({ status: 'active' })
    await cli('job run --template hello-world-template --input hello.txt --param app.case=upper --out greeting')
    expect(await filesIn('greeting')).toEqual({ 'greeting.txt': 'HELLO, WÖRLD!' })
    await machines.output('nightshift app pull hello-world@0', { cwd: 'copy' })
    expect((await cli('app validate copy/hello-world')).hash).toBe(JSON.parse(stdout).hash)
  })

  it('fans out without input', async () => {
    await machines.output(`echo partitioner | script -qec 'nightshift engine new fan-out' /dev/null`)
    expect(JSON.parse(await read('fan-out/manifest.json'))).toMatchObject({ type: 'partitioner' })
    await writeBlock('fan-out', FAN_OUT, 'partitioner')
    await writeBlock('draw', DRAW)
    await cli('template new drawings')
    await write('drawings.json', {
      ...(JSON.parse(await read('drawings.json')) as object),
      app: 'draw',
      partitioner: 'fan-out'
    })
    for (const line of ['engine push fan-out', 'app push draw', 'template push drawings.json']) await cli(line)
    await cli('job run --template drawings --param partitioner.copies=3 --param app.prompt=owl --out images')
    expect(await filesIn('images')).toEqual(IMAGES)
  })

  it('logs in with auth', async () => {
    const auth = 'HOME=$PWD nightshift auth --output json'
    const options = { cwd: 'other-home' }
    expect(JSON.parse((await machines.run(auth, options)).stdout).error.code).toBe('NS_E_NO_COORDINATOR')
    await machines.output(`echo ${key} | ${auth} ${url}`, options)
    expect(JSON.parse(await machines.output(auth, options))).toEqual({ url, user: expect.any(String) })
  })
})

describe('through the API', () => {
  let token = ''

  async function api(method: string, path: string, body?: object): Promise<any> {
    const data = body === undefined ? '' : `-H 'Content-Type: application/json' -d ${quote(JSON.stringify(body))}`
    return JSON.parse(
      await machines.output(`curl -sS -X ${method} -H 'Authorization: ${token}' ${data} ${url}/v1/${path}`)
    )
  }

  async function push(kind: 'apps' | 'engines', name: string): Promise<void> {
    const data = await machines.output(`tar -cz ${name} | base64 -w0`)
    expect(await api('POST', `dev/${kind}`, { data })).toMatchObject({ name })
    expect(await api('POST', `dev/${kind}/${name}/activate`)).toMatchObject({ ok: true })
  }

  async function run({ job: { id } }: { readonly job: { readonly id: string } }): Promise<object> {
    const path = `customer/jobs/${id}`
    expect((await api('GET', `${path}/results`)).message).toContain('job has not yet been completed')
    expect(await api('POST', `${path}/run`, { config: { taskTimeout: '3600' } })).toMatchObject({ ok: true })
    await expect
      .poll(async () => String((await api('GET', path)).job.state), { interval: 500, timeout: 240_000 })
      .toMatch(/(COMPLETE|FAILED)$/)
    const { results, state, errorMessage } = await api('GET', `${path}/results`)
    const files: Record<string, string> = {}
    for (const { name, link } of results) files[name] = await machines.output(`curl -fsS '${String(link)}'`)
    return { state, errorMessage, files }
  }

  const create = async (body: object) =>
    (await api('POST', 'customer/jobs', { ...body, dataDestination: { dataSourceDescriptor: 'bucket' } })) as {
      job: { id: string; dataSource: { params: { tempUrl: string } } }
    }
  const complete = (files: object): object => ({ state: 'JOB_STATE_COMPLETE', errorMessage: '', files })

  beforeAll(async () => {
    ;({ token } = await api('POST', 'auth/access_token', { apiKey: key }))
    await writeBlock('api-fan-out', FAN_OUT, 'partitioner')
    await writeBlock('api-draw', DRAW)
    await push('engines', 'api-fan-out')
    await push('apps', 'api-draw')
    await api('POST', 'dev/templates', { id: 'api-drawings', app: 'api-draw', partitioner: 'api-fan-out' })
  })

  it('runs hello-world', async () => {
    await writeGreeter('api-hello')
    await push('apps', 'api-hello')
    const { job } = await create({
      templateId: 'api-hello-template',
      dataSource: { dataSourceDescriptor: 'file' },
      params: { app: { case: 'lower' } }
    })
    await machines.output(`curl -fsS -T hello.txt '${job.dataSource.params.tempUrl}'`)
    await api('PATCH', `customer/jobs/${job.id}/uploadcompleted`)
    expect(await run({ job })).toEqual(complete({ 'greeting.txt': 'hello, wörld!' }))
  })

  it.each([{ dataSourceDescriptor: 'bypass' }, undefined])('fans out with the data source %j', async dataSource => {
    const params = { partitioner: { copies: 3 }, app: { prompt: 'owl' } }
    expect(await run(await create({ templateId: 'api-drawings', dataSource, params }))).toEqual(complete(IMAGES))
  })

  it('reports a failure with the results', async () => {
    expect(await run(await create({ templateId: 'api-drawings' }))).toEqual({
      state: 'JOB_STATE_FAILED',
      errorMessage: expect.stringContaining('KeyError'),
      files: {}
    })
  })
})
