import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { chmod, mkdir, readFile, stat, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { describe, expect, it, onTestFinished } from 'vitest'
import {
  commandInPlist,
  commandInUnit,
  launchdPlist,
  type ServiceSpec,
  systemdUnit
} from '../../../src/cluster/service/unit-files.ts'
import { copyOfNode } from '../../support/node-copy.ts'
import { folder } from '../../support/folder.ts'

const run = promisify(execFile)
const MAIN = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))
const ANALYZE = '/usr/bin/systemd-analyze'
const SPEC: ServiceSpec = {
  role: 'worker',
  command: [process.execPath, '/opt/night shift/main.js', 'worker', '--operator', 'a "b" 50% $X \\\n'],
  env: { NIGHTSHIFT_DATA: '/opt/a & b' },
  memoryMax: '90%',
  stopSeconds: 55,
  onlyLends: true,
  namespaces: true,
  needsSetuid: false,
  systemd: 252
}

it('parses the command back from a service file', () => {
  expect(commandInUnit(systemdUnit(SPEC))).toEqual(SPEC.command)
  const command = ['/node', 'a & <b>', '--data', '/x']
  expect(commandInPlist(launchdPlist({ ...SPEC, command }, '/log'))).toEqual(command)
})

describe('a systemd unit', () => {
  it('sets a drain timeout and low priority, and quotes arguments', () => {
    const unit = systemdUnit(SPEC)
    expect(unit).toContain(
      'ExecStart="' +
        process.execPath +
        '" "/opt/night shift/main.js" "worker" "--operator" "a \\"b\\" 50%% $$X \\\\\\n"\n'
    )
    for (const line of [
      'Restart=on-failure',
      'TimeoutStopSec=55',
      'KillMode=mixed',
      'OOMPolicy=continue',
      'MemoryMax=90%',
      'Nice=10',
      'NoNewPrivileges=yes',
      'ProtectSystem=full',
      'StandardError=journal'
    ])
      expect(unit.split('\n')).toContain(line)
  })

  it('uses restart backoff where supported, and omits hardening that breaks sandboxes', () => {
    expect(systemdUnit({ ...SPEC, systemd: 255 })).toContain('RestartSteps=')
    expect(systemdUnit(SPEC)).not.toContain('RestartSteps=')
    expect(systemdUnit({ ...SPEC, needsSetuid: true })).not.toMatch(
      /NoNewPrivileges|RestrictSUIDSGID|ProtectSystem|LockPersonality/
    )
    expect(systemdUnit({ ...SPEC, namespaces: false })).not.toContain('ProtectSystem')
    // these would keep bubblewrap from mounting, or hide the engine's socket
    expect(systemdUnit(SPEC)).not.toMatch(
      /PrivateUsers|RestrictNamespaces|ProtectProc|ProtectKernel|PrivateTmp|PrivateDevices|ProtectHome|RestrictAddressFamilies/
    )
    expect(systemdUnit(SPEC)).not.toContain('RestrictSUIDSGID')
    expect(systemdUnit({ ...SPEC, role: 'coordinator' })).not.toContain('Nice=')
  })

  it.skipIf(!existsSync(ANALYZE)).each(['worker', 'coordinator'] as const)(
    'for a %s passes systemd-analyze',
    async role => {
      const dir = await folder({ 'main.js': '' })
      const file = join(dir, `nightshift-${role}.service`)
      await writeFile(
        file,
        systemdUnit({
          ...SPEC,
          role,
          command: [process.execPath, join(dir, 'main.js'), role, '--operator', 'a "b" 50% $X']
        })
      )
      const { stderr } = await run(ANALYZE, ['verify', '--man=no', file])
      expect(stderr.split('\n').filter(line => line.includes(`nightshift-${role}`))).toEqual([])
      await writeFile(file, systemdUnit({ ...SPEC, role, memoryMax: 'much' }))
      expect(await run(ANALYZE, ['verify', '--man=no', file]).catch((error: unknown) => error)).toMatchObject({
        stderr: expect.stringContaining('Invalid memory limit')
      })
    }
  )
})

it('a launchd plist escapes values and restarts on failure', () => {
  const plist = launchdPlist({ ...SPEC, command: ['/node', 'a & <b>'] }, '/log')
  expect(plist).toContain('<string>a &amp; &lt;b&gt;</string>')
  expect(plist).toContain('<key>NIGHTSHIFT_DATA</key><string>/opt/a &amp; b</string>')
  expect(plist).toMatch(/<key>KeepAlive<\/key><dict><key>SuccessfulExit<\/key><false\/>/)
  expect(plist.match(/<dict>/g)).toHaveLength(plist.match(/<\/dict>/g)?.length ?? 0)
})

describe.skipIf(process.platform !== 'linux')('nightshift service', () => {
  async function nightshift(
    env: NodeJS.ProcessEnv,
    ...args: readonly string[]
  ): Promise<{ readonly code: number; readonly stdout: string; readonly stderr: string }> {
    const {
      code = 0,
      stdout,
      stderr
    } = (await run(process.execPath, [MAIN, 'service', ...args], { env: { ...process.env, ...env } }).catch(
      (error: unknown) => error as { code: number; stdout: string; stderr: string }
    )) as { code?: number; stdout: string; stderr: string }
    return { code, stdout, stderr }
  }

  it('prints what it would install, with absolute paths and no secrets', async () => {
    const { code, stdout } = await nightshift(
      { NIGHTSHIFT_DATA: '/srv/night' },
      'install',
      'worker',
      '--peer',
      '/ip4/192.0.2.7/tcp/4001',
      '--config',
      'owner.json',
      '--network-key',
      'net.key',
      '--network-key=other.key',
      '--dry-run'
    )
    expect(code).toBe(0)
    expect(stdout).toContain(
      `"--config" "${join(process.cwd(), 'owner.json')}" "--network-key" "${join(process.cwd(), 'net.key')}" ` +
        `"--network-key=${join(process.cwd(), 'other.key')}" "--data" "/srv/night/worker"`
    )
    expect(stdout).not.toMatch(/token/i)
  })

  it('passes on directory variables and PATH, but no secrets', async () => {
    const dir = await folder()
    const names = ['DATA', 'CONFIG', 'CLUSTER', 'CACHE'].map(
      name => [`NIGHTSHIFT_${name}`, join(dir, `${name} $1 50%`)] as const
    )
    const shell = {
      PATH: `${dir}/venv/bin:/usr/bin:/bin`,
      VIRTUAL_ENV: `${dir}/venv`,
      https_proxy: 'http://127.0.0.1:9',
      AWS_SECRET_ACCESS_KEY: 'hunter2'
    }
    const { stdout } = await nightshift({ ...Object.fromEntries(names), ...shell }, 'install', '--dry-run', 'worker')
    for (const [name, path] of names) expect(stdout).toContain(`Environment="${name}=${path}%"`)
    for (const name of ['PATH', 'VIRTUAL_ENV', 'https_proxy'] as const)
      expect(stdout).toContain(`Environment="${name}=${shell[name]}"`)
    expect(stdout).not.toContain('hunter2')
  })

  it.each(['1', ''])("keeps its owner's choice of GPUs: %j", async cards => {
    const { stdout } = await nightshift({ CUDA_VISIBLE_DEVICES: cards }, 'install', '--dry-run', 'worker')
    expect(stdout).toContain(`Environment="CUDA_VISIBLE_DEVICES=${cards}"`)
  })

  it("lets NVIDIA's set-uid helper create the device nodes after a reboot", async () => {
    const bin = await folder({ 'nvidia-modprobe': '' })
    await chmod(join(bin, 'nvidia-modprobe'), 0o4644)
    const { stdout } = await nightshift({ PATH: `${bin}:/usr/bin:/bin` }, 'install', '--dry-run', 'worker')
    expect(stdout).toContain('TasksMax=8192')
    expect(stdout).not.toMatch(/NoNewPrivileges|LockPersonality|SystemCallArchitectures|ProtectSystem/)
  })

  it("hardens only a service that runs none of its owner's commands", async () => {
    const unit = async (files: Record<string, string>, ...args: string[]) =>
      (await nightshift({ NIGHTSHIFT_DATA: await folder(files) }, 'install', '--dry-run', ...args)).stdout
    expect(await unit({}, 'worker')).toContain('NoNewPrivileges=yes')
    for (const own of [await unit({ 'worker/own-cluster.json': '{}' }), await unit({}, 'coordinator')]) {
      expect(own).toContain('ExecStart')
      expect(own).not.toMatch(/NoNewPrivileges|ProtectSystem|LockPersonality|RestrictRealtime|SystemCallArch/)
    }
  })

  it('defaults to the roles set up by "up" or "join", and fails if there are none', async () => {
    const dir = await folder({ 'worker/own-cluster.json': '{}' })
    const { stdout } = await nightshift({ NIGHTSHIFT_DATA: dir }, 'install', '--dry-run')
    expect(stdout).toContain(`"worker" "--data" "${dir}/worker"`)
    expect(stdout).not.toContain('"coordinator"')
    const none = await nightshift({ NIGHTSHIFT_DATA: await folder() }, 'install', '--dry-run')
    expect(none).toMatchObject({ code: 2, stderr: expect.stringContaining('nightshift join') })
  })

  it.each([
    [['install', 'manager'], 'Allowed choices are coordinator, worker'],
    [['install', 'worker', '--slots', 'many'], 'would not start'],
    [['install', 'worker', '--colour', 'red'], 'would not start'],
    [['install', 'worker', '--peer', 'no address'], 'would not start'],
    [['install', '--memory-max', 'lots', 'worker'], 'a share like 90%']
  ])('refuses %j before anything is installed', async (args, why) => {
    const dir = await folder()
    expect(await nightshift({ XDG_CONFIG_HOME: dir }, ...args)).toMatchObject({
      code: 2,
      stderr: expect.stringContaining(why)
    })
    expect(existsSync(join(dir, 'systemd'))).toBe(false)
  })

  it('refuses with a reason where the user has no systemd session', async () => {
    const dir = await folder()
    const { code, stderr } = await nightshift(
      { XDG_CONFIG_HOME: dir, XDG_RUNTIME_DIR: join(dir, 'none'), DBUS_SESSION_BUS_ADDRESS: `unix:path=${dir}/none` },
      'install',
      'worker'
    )
    expect(code).toBe(1)
    expect(stderr).toMatch(/no systemd session.*\n.*enable-linger/)
    expect(existsSync(join(dir, 'systemd'))).toBe(false)
  })

  /** Fakes systemd with scripts that record their arguments, since tests have no user session. */
  async function fakeSystemd(state: string, log = '') {
    const dir = await folder({
      state,
      log,
      systemctl: `#!/bin/sh
cd "$(dirname "$0")"; echo "$@" >> told
[ "$2" = show ] && read -r active sub pid restarts < state; [ "$2" = show ] && printf "ActiveState=$active\\nSubState=$sub\\nMainPID=$pid\\nNRestarts=$restarts\\nUnitFileState=enabled\\n"
exit 0
`,
      journalctl: '#!/bin/sh\ncat "$(dirname "$0")/log"\n'
    })
    for (const program of ['systemctl', 'journalctl']) await chmod(join(dir, program), 0o755)
    const env = { XDG_CONFIG_HOME: dir, NIGHTSHIFT_DATA: dir, PATH: `${dir}:${process.env['PATH'] ?? ''}` }
    // the checkout may be in /tmp
    return { dir, env: { ...env, NIGHTSHIFT_TEAM_FOLDERS: '/' } }
  }

  it('rejects an executable under a sticky directory, which others could recreate after a reboot', async () => {
    const { dir, env } = await fakeSystemd('failed failed 0 0')
    const node = await copyOfNode(await folder())
    await chmod(dirname(node), 0o1777)
    const options = { env: { ...process.env, ...env, NIGHTSHIFT_TEAM_FOLDERS: '' } }
    await expect(run(node, [MAIN, 'service', 'install', 'worker'], options)).rejects.toThrow('NS_E_PATH_UNSAFE')
    expect(existsSync(join(dir, 'systemd'))).toBe(false)
  })

  it('reports the process that holds the data directory instead of starting', async () => {
    const { dir, env } = await fakeSystemd('inactive dead 0 0')
    const other = createServer((_, answer) => answer.setHeader('content-type', 'application/json').end('{}'))
    await new Promise<void>(resolve => other.listen(0, '127.0.0.1', resolve))
    const { port } = other.address() as AddressInfo
    await mkdir(join(dir, 'worker'))
    await writeFile(
      join(dir, 'worker/api.json'),
      JSON.stringify({ url: `http://127.0.0.1:${port}`, token: 't', pid: process.pid })
    )
    expect(await nightshift(env, 'install', 'worker')).toMatchObject({
      code: 1,
      stdout: expect.stringMatching(
        new RegExp(`does not run: process ${process.pid} runs a worker on .*\n.*"nightshift service start worker"`)
      )
    })
    expect(await readFile(join(dir, 'told'), 'utf8')).not.toMatch(/restart/)
    other.close()
  })

  it('creates no group-writable directory, regardless of umask', async () => {
    const { dir, env } = await fakeSystemd('failed failed 0 0')
    const before = process.umask(0o002)
    onTestFinished(() => void process.umask(before))
    await nightshift({ ...env, XDG_CONFIG_HOME: join(dir, 'new') }, 'install', 'worker')
    for (const name of ['new', 'new/systemd/user']) expect((await stat(join(dir, name))).mode & 0o022).toBe(0)
  })

  it('explains a crash loop and formats the log', async () => {
    const log =
      '{"level":30,"time":1797487791015,"role":"worker","msg":"a line","peer":"p"}\n' +
      'error NS_E_DISK: the disk is full\n  what to do: free some space\n'
    const { dir, env } = await fakeSystemd('activating auto-restart 0 3', log)
    await mkdir(join(dir, 'systemd/user'), { recursive: true })
    await writeFile(join(dir, 'systemd/user/nightshift-worker.service'), systemdUnit(SPEC))
    for (const command of ['status', 'start'])
      expect((await nightshift(env, command, 'worker')).stdout).toMatch(
        /gone: \/opt.*\n.*service install worker --operator/
      )
    await writeFile(
      join(dir, 'systemd/user/nightshift-worker.service'),
      systemdUnit({ ...SPEC, command: [process.execPath, MAIN, 'worker'] })
    )
    const why = /NS_E_DISK: the disk is full\n {2}what to do: free some space/
    expect(await nightshift(env, 'status')).toMatchObject({ code: 1, stdout: expect.stringMatching(why) })
    expect(await nightshift(env, 'start', 'worker')).toMatchObject({ code: 1, stdout: expect.stringMatching(why) })
    expect((await nightshift(env, 'logs', 'worker')).stdout).toMatch(
      /^\d\d:\d\d:\d\d a line \(peer p\)\nerror NS_E_DISK/
    )
    const doctor = await run(process.execPath, [MAIN, 'doctor', '--no-self-tests', '--data', join(dir, 'worker')], {
      env: { ...process.env, ...env }
    }).catch((error: unknown) => error as { stdout: string })
    expect(doctor.stdout).toContain('"nightshift service start worker"')
  })

  it('uninstalls the worker service on leave, so that it does not serve arbitrary coordinators', async () => {
    const { dir, env } = await fakeSystemd('inactive dead 0 0')
    const [unit, cluster] = [join(dir, 'systemd/user/nightshift-worker.service'), join(dir, 'worker/own-cluster.json')]
    for (const name of ['systemd/user', 'worker']) await mkdir(join(dir, name), { recursive: true })
    const leave = async (data: string): Promise<string> => {
      await writeFile(unit, systemdUnit({ ...SPEC, command: [process.execPath, MAIN, 'worker', '--data', data] }))
      await writeFile(cluster, '{}')
      return (await run(process.execPath, [MAIN, 'down', '--leave'], { env: { ...process.env, ...env } })).stdout
    }
    await leave(join(dir, 'another'))
    expect(existsSync(unit)).toBe(true)
    expect(await leave(join(dir, 'worker'))).toContain('its service is removed')
    expect(existsSync(unit)).toBe(false)
    expect(await readFile(join(dir, 'told'), 'utf8')).toContain('disable --now nightshift-worker.service')
    // If the service cannot be removed, its access restrictions must stay too.
    await writeFile(join(dir, 'systemctl'), '#!/bin/sh\nexit 1\n')
    await expect(leave(join(dir, 'worker'))).rejects.toThrow('no systemd session')
    expect(existsSync(cluster)).toBe(true)
  })

  it('installs idempotently, applies changes and uninstalls', async () => {
    const { dir, env } = await fakeSystemd('active running 42 0')
    await mkdir(join(dir, 'worker'))
    await writeFile(join(dir, 'worker/api.json'), '{"url":"http://127.0.0.1:1","token":"t","pid":42}')
    const takeCalls = async (): Promise<string> => {
      const text = await readFile(join(dir, 'told'), 'utf8')
      await writeFile(join(dir, 'told'), '')
      return text
    }
    const unit = join(dir, 'systemd/user/nightshift-worker.service')
    const install = async (...args: readonly string[]) =>
      JSON.parse((await nightshift(env, 'install', '--output', 'json', 'worker', ...args)).stdout) as {
        changed: boolean
      }
    expect(await install('--slots', '2')).toMatchObject({ file: unit, changed: true, runs: true, pid: 42 })
    expect(await takeCalls()).toMatch(
      /daemon-reload\n.*enable nightshift-worker\.service\n[^]*restart nightshift-worker\.service\n/
    )
    expect(await install('--slots', '2')).toMatchObject({ changed: false })
    expect(await takeCalls()).not.toMatch(/restart/)
    expect(await install('--slots', '3')).toMatchObject({ changed: true })
    expect(await readFile(unit, 'utf8')).toContain('"--slots" "3"')
    expect(await nightshift(env, 'status', 'worker')).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('active (running), enabled, started again 0 times, process 42')
    })
    await takeCalls()
    expect(await nightshift(env, 'uninstall', 'worker')).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/its data stays in .*\/worker; identity\.key there proves what this machine earned/)
    })
    expect(await takeCalls()).toMatch(/disable --now nightshift-worker\.service\n[^]*daemon-reload/)
    expect(existsSync(unit)).toBe(false)
    expect((await nightshift(env, 'uninstall', 'worker')).stdout).toContain('no worker is installed')
  })
})
