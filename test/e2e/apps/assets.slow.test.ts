import { writeFile } from 'node:fs/promises'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { AssetView } from '../../../src/model/asset.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { until } from '../../support/command.ts'
import { hasPython } from '../../support/python.ts'
import { UserMachines } from '../../support/user-machines.ts'

describe("assets on the owner's machine", () => {
  let machines: UserMachines

  const json = async <T>(command: string): Promise<T> =>
    JSON.parse(await machines.output(`nightshift ${command} --output json`)) as T
  const codeOf = async (script: string): Promise<string | undefined> =>
    /NS_E_[A-Z_]+/.exec((await machines.run(script)).stderr)?.[0]
  const writeApp = async (name: string, script: string, more: object = {}): Promise<void> => {
    const manifest = {
      name,
      version: '1.0',
      entrypoint: 'main.sh',
      platform: 'host',
      assets: { model: 'words' },
      ...more
    }
    await machines.output(`mkdir -p ${name}/app; echo '${JSON.stringify(manifest)}' >${name}/manifest.json
      cat >${name}/app/main.sh <<'END'\n${script}\nEND`)
  }
  const run = async (options: string): Promise<string> =>
    await machines.output(`rm -rf out; nightshift job run --input one.txt --out out ${options} >/dev/null; cat out/*`)

  beforeAll(async () => {
    machines = await UserMachines.make()
    await machines.up()
    await writeApp('say', 'cat "$ASSETS_DIR/model/word" >"$TASK_RESULTS_DIR/out"', { determinism: 'bitwise' })
    await machines.output(`echo 1 >one.txt; seq 12 >twelve.txt; mkdir old new
      echo old >old/word; echo new >new/word; head -c 9M /dev/urandom >old/weights; cp old/weights new/
      nightshift asset push words ./old`)
  })
  afterAll(async () => await machines.close())

  it('reach the app by its manifest or by an option, in a job, a test and a map', async () => {
    expect(await run('--app ./say')).toBe('old\n')
    expect(await run('--app ./say --asset model=./new')).toBe('new\n')
    expect(await run('--app ./say --trust local')).toBe('old\n')
    expect(await machines.output('nightshift app test ./say --out tried >/dev/null; cat tried/out')).toBe('old\n')
    expect(await machines.output(`nightshift map --asset m=./new 'echo {} $(cat $ASSETS_DIR/m/word)' ::: a`)).toBe(
      'a new\n'
    )
    // the coordinator and its worker share one copy, as do both versions
    const inodes = await machines.output(
      "find . -path '*/assets/*' -type f -size +8M -printf '%i\\n' | sort -u | wc -l"
    )
    expect(inodes).toBe('1\n')
  })

  it('cannot be changed by the app', async () => {
    await writeApp('vandal', 'echo changed >"$ASSETS_DIR/model/word" || echo refused >"$TASK_RESULTS_DIR/out"')
    expect(await run('--app ./vandal')).toBe('refused\n')
  })

  it('are pinned, change in mid-job also for warm processes, and appear in the receipt', async () => {
    const main = `import os, pathlib
from nightshift_warm import serve
word = pathlib.Path(os.environ['ASSETS_DIR'], 'model', 'word').read_text()
serve(lambda: pathlib.Path(os.environ['TASK_RESULTS_DIR'], 'out').write_text(word))`
    await writeApp('warm', main, { entrypoint: 'main.py', platform_config: { warm: true } })
    await machines.output('mv warm/app/main.sh warm/app/main.py; echo 2 >two.txt; echo 3 >three.txt')
    const { id } = await json<JobView>('job run --app ./warm --open --input one.txt --detach')
    const done = async (count: number): Promise<void> =>
      await until(async () => (await json<JobView>(`job describe ${id}`)).chunks.done === count)
    await done(1)
    await machines.output(`nightshift asset push words ./new; nightshift job add ${id} two.txt`)
    await done(2)
    expect(await codeOf('nightshift asset remove words')).toBe('NS_E_ASSET')
    await machines.output(`nightshift job update ${id} --asset model=words
      nightshift job add ${id} three.txt; nightshift job close ${id}`)
    const words = await machines.output(
      `nightshift job wait ${id} --out mixed >/dev/null; find mixed -type f -name 'out*' | xargs cat | sort`
    )
    expect(words).toBe('new\nold\nold\n')

    const { assets } = await json<{ assets: AssetView[] }>('asset list')
    const [old, fresh] = assets.filter(({ name }) => name === 'words').map(({ version }) => version)
    const verified = await machines.output(
      `nightshift job get ${id} --out got >/dev/null; nightshift receipt verify got/receipt.json`
    )
    expect(verified).toContain(`model is sha256:${old} in 2 chunks`)
    expect(verified).toContain(`model is sha256:${fresh} in 1 chunk`)
  })

  it('count for --reuse, and for the rerun of a receipt', async () => {
    const first = await json<JobView>('job run --app ./say --input one.txt --asset model=./old --out first')
    const again = await json<JobView>(`job run --reuse ${first.id} --out again`)
    expect(await json(`job describe ${again.id}`)).toMatchObject({ reuse: { chunks: 1 } })
    expect(await run(`--reuse ${first.id} --asset model=./new`)).toBe('new\n')
    await machines.output(`nightshift job get ${first.id} --out got-first
      nightshift receipt verify got-first/receipt.json --rerun 1 --input one.txt --app ./say`)
  })

  it("are invisible to other users, also by their hash, and another user's app gets none", async () => {
    const { assets } = await json<{ assets: AssetView[] }>('asset list')
    await machines.output('nightshift user add ann')
    const { url, key } = await json<{ url: string; key: string }>('key create ann --user ann')
    const asAnn = 'mkdir -p ann; export HOME=$PWD/ann;'
    await machines.output(`${asAnn} echo ${key} | nightshift login ${url}`)
    expect(JSON.parse(await machines.output(`${asAnn} nightshift asset list --output json`))).toEqual({ assets: [] })
    const version = assets[0]?.version
    const get = `curl -s -H 'authorization: Bearer ${key}' ${url}/v1/dev/assets/versions/${version}/${version}`
    expect(JSON.parse(await machines.output(get))).toMatchObject({ error: { code: 'NS_E_ASSET' } })
    const listing = await machines.output("cat $(find . -path '*/user-*/listings/*' -name " + `${version})`)
    const begin = `curl -s -H 'authorization: Bearer ${key}' --json '${listing}' ${url}/v1/dev/assets/uploads`
    expect((JSON.parse(await machines.output(begin)) as { missing: string[] }).missing).toHaveLength(4)

    await writeApp('spy', 'true', { platform: 'docker', platform_config: { container: 'localhost/spy:1' } })
    await machines.output(`${asAnn} NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/spy nightshift app push ./spy --no-self-test`)
    expect(await codeOf('nightshift job run --app spy@1.0')).toBe('NS_E_FORBIDDEN')
    // a member's own push goes over HTTP, piece by piece
    const pushed = await machines.output(`${asAnn} nightshift asset push mine ./old --output json`)
    expect(JSON.parse(pushed)).toMatchObject({ version })
  })

  it.each([
    ['a name that is not there', 'nightshift job run --app ./say --asset model=nothing', 'NS_E_ASSET'],
    ['a path that is not there', 'nightshift asset push x ./nothing', 'NS_E_INPUT_UNREADABLE'],
    ['an empty directory', 'mkdir -p void; nightshift asset push x ./void', 'NS_E_INPUT_UNREADABLE'],
    [
      'a glob that matches nothing',
      'nightshift asset push x ./old --files word --files wieghts',
      'NS_E_INPUT_UNREADABLE'
    ],
    ['name and source exchanged', 'nightshift asset push ./old x', 'NS_E_USAGE'],
    ['no slot', 'nightshift job run --app ./say --asset ./old', 'NS_E_USAGE'],
    ['a misspelt slot', 'nightshift job run --app ./say --asset modle=./new', 'NS_E_USAGE'],
    ['a misspelt slot in a test', 'nightshift app test say --input one.txt --asset modle=./new', 'NS_E_USAGE'],
    [
      'a misspelt slot in an update',
      'nightshift job update $(nightshift job run --open --app ./say --id-only) --asset modle=words',
      'NS_E_USAGE'
    ],
    ['a name that is also a directory', 'nightshift job run --app ./say --asset model=old', 'NS_E_USAGE'],
    ['a model without its owner', 'nightshift asset push x hf:t5', 'NS_E_ASSET'],
    ['hidden files', 'mkdir -p keyed; echo 1 >keyed/.env; nightshift asset push x ./keyed', 'NS_E_USAGE'],
    [
      'a symlink out of it',
      'mkdir -p leaky; ln -sf ../one.txt leaky/a; nightshift asset push x ./leaky',
      'NS_E_PATH_UNSAFE'
    ],
    ['too many bytes', 'truncate -s 300G huge; nightshift asset push x ./huge; rm huge', 'NS_E_TOO_LARGE'],
    [
      'a WebAssembly app',
      'nightshift app new tiny; nightshift job run --app ./tiny --allow-wasm --asset m=words',
      'NS_E_PLATFORM'
    ]
  ])('refuses %s', async (_, script, code) => {
    expect(await codeOf(script)).toBe(code)
  })

  it.runIf(hasPython())('are pushed, used and removed from Python', async () => {
    const program = `import nightshift, pathlib
with nightshift.connect() as client:
    print(client.assets.push('py', pathlib.Path('old'), files='word')['files'])
    job = client.run('./say', input=b'1', assets={'model': 'py'})
    job.wait()
    job.download('from-python')
    client.assets.remove('py')
    print('py' in [asset.get('name') for asset in client.assets.list()])`
    await writeFile(machines.path('use.py'), program, { mode: 0o644 })
    const packages = '../program/python/src:../program/node_modules/.cache/nightshift/executor-deps'
    const printed = await machines.output(`PYTHONPATH=${packages} ${machines.python} -B use.py; cat from-python/*`)
    expect(printed).toBe('1\nFalse\nold\n')
  })

  it('are in a backup', async () => {
    await machines.output(`nightshift backup saved; nightshift down; nightshift restore saved --data restored`)
    machines.start('exec nightshift coordinator --data restored >restored.log 2>&1')
    await until(async () => (await machines.run('nightshift node list --data restored')).code === 0)
    expect(await run('--app ./say --trust local --data restored')).toBe('new\n')
  })
})
