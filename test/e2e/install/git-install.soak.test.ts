import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { gunzipSync } from 'node:zlib'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { pathWithBubblewrap } from '../../support/bubblewrap.ts'
import { folder } from '../../support/folder.ts'
import { Internet } from '../../support/netns.ts'

const run = promisify(execFile)
const UID = 65534
const INSTALL_TIMEOUT_MS = 2_400_000
/** How this machine reaches the npm registry. */
const REGISTRY_ENV = Object.entries(process.env).filter(([name]) =>
  /_proxy$|_CERT|^npm_config_(registry|cafile)$/i.test(name)
)

describe.runIf(process.getuid?.() === 0)('the committed tree, installed from a git URL without root', () => {
  let dir: string
  let internet: Internet
  const defaultPath = () => `${dir}/prefix/bin:${dirname(process.execPath)}:/usr/sbin:/usr/bin:/sbin:/bin`

  /** Runs a script as an unprivileged user in `home`, on a test host if one is named. */
  async function shell(script: string, { home = dir, path = defaultPath(), host = '' } = {}): Promise<string> {
    const [program = '', ...args] = [
      ...(host === '' ? [] : internet.on(host)),
      ...['setpriv', `--reuid=${UID}`, `--regid=${UID}`, '--clear-groups'],
      ...['bash', '-euo', 'pipefail', '-c', `mkdir -p ~; cd; ${script}`]
    ]
    const env = { ...(host === '' && Object.fromEntries(REGISTRY_ENV)), HOME: home, PATH: path, DOCKER_HOST: 'none' }
    return (await run(program, args, { cwd: dir, env })).stdout
  }

  beforeAll(async () => {
    dir = await folder()
    internet = await Internet.make()
    await internet.host('laptop', 1)
    await internet.host('desktop', 2)
    await run('git', ['clone', '--quiet', '--bare', '--depth=1', `file://${resolve()}`, join(dir, 'nightshift.git')])
    await run('chown', ['-R', `${UID}:${UID}`, dir])
    // A build takes minutes, so the global installation reuses this one. scripts/test-install makes one from git.
    await shell(`mkdir client; cd client; echo {} > package.json
      npm install --silent --no-audit --allow-git=all git+file://$HOME/nightshift.git
      tar -cf ~/nightshift.tar -C node_modules nightshift
      npm install --global --ignore-scripts --offline --prefix ~/prefix ~/nightshift.tar`)
  }, INSTALL_TIMEOUT_MS)
  afterAll(async () => await internet.close())

  it.each(['normal', 'old', 'denied'] as const)(
    'runs up, join, map and a partitioned job: %s bubblewrap',
    async kind => {
      const path = await pathWithBubblewrap(kind, defaultPath())
      const machine = (host: string) => ({ host, path, home: join(dir, `${host}-${kind}`) })
      const [laptop, desktop] = [machine('laptop'), machine('desktop')]
      for (const one of [laptop, desktop])
        onTestFinished(async () => {
          await shell('nightshift down', one)
        })

      const flags = kind === 'denied' ? '--allow-process-isolation' : ''
      const up = JSON.parse(await shell(`nightshift up --name laptop ${flags} --output json`, laptop))
      await shell(`echo ${up.join.code} | nightshift join - --name desktop ${flags}`, desktop)
      const { nodes } = JSON.parse(await shell('nightshift node list --output json', laptop))
      expect(nodes).toMatchObject([{ connected: true }, { connected: true }])

      await shell(
        `mkdir -p project/data; cd project
      for i in 1 2 3 4; do echo "file $i" > "data/part $i.txt"; done
      nightshift map 'data/part [12].txt' -- gzip -k {}
      nightshift node pause   # the rest must run on the desktop
      nightshift map 'data/part [34].txt' -- gzip -k {}
      nightshift app new hello; seq 1000 > numbers.txt
      nightshift job run --app hello --partitioner lines --param partitioner.count=250 --input numbers.txt --out result`,
        laptop
      )
      const output = async (name: string) => await readFile(join(laptop.home, 'project', name))
      for (const i of [1, 2, 3, 4])
        expect(String(gunzipSync(await output(`data/part ${i}.txt.gz`)))).toBe(`file ${i}\n`)
      expect(JSON.parse(String(await output('result/total.json')))).toMatchObject({ lines: 1000 })
    }
  )

  it('has notices and an SBOM for bundled, copied and embedded code', async () => {
    const dist = join(dir, 'prefix/lib/node_modules/nightshift/dist')
    const { components } = JSON.parse(await readFile(join(dist, 'sbom.cdx.json'), 'utf8'))
    const notices = await readFile(join(dist, 'licenses.txt'), 'utf8')
    for (const name of ['libp2p', 'react', 'swagger-ui-dist', '@fontsource-variable/inter', 'pyodide', 'leveldb']) {
      expect(components).toContainEqual(expect.objectContaining({ name }))
      expect(notices).toMatch(new RegExp(`^${name}[ :]`, 'm'))
    }
  })

  it('refuses a global install that npm would leave without a command', async () => {
    const install = `npm config set prefix ~/prefix; npm install --global --allow-git=all git+file://${dir}/nightshift.git`
    await expect(shell(install, { home: join(dir, 'refused') })).rejects.toThrow('--install-links')
  })

  it('works as a dependency', async () => {
    const script = `cd client
      node_modules/.bin/nightshift --version
      node --input-type=module -e "import { connect } from 'nightshift'; console.log(typeof connect)"`
    expect(await shell(script)).toMatch(/^\d+\.\d+\.\d+\+[\da-f]{8,}\nfunction\n$/)
  })
})
