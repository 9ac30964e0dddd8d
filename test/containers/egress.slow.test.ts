import { type ChildProcess, execFile, execFileSync, spawn, spawnSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { Resolver } from 'node:dns'
import { once } from 'node:events'
import { chmodSync, existsSync } from 'node:fs'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { folder } from '../support/folder.ts'
import { openRig, type Rig, SOCKET, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage, type TestImage } from './support/image.ts'
import { runningContainer } from './support/running.ts'

const IP = ['/sbin/ip', '/usr/sbin/ip', '/bin/ip'].find(path => existsSync(path))
const NO_NET =
  process.getuid?.() !== 0 || IP === undefined || spawnSync('conntrack', ['--version']).status !== 0
    ? 'they need root, iproute2 and conntrack'
    : SOCKET?.includes('podman') === true
      ? 'Podman gives no egress'
      : undefined
if (NO_NET !== undefined) console.warn(`egress tests are skipped: ${NO_NET}`)

/**
 * Two LAN neighbours in network namespaces, one with a public address and one with a private one. The simulated
 * internet is routed through the first.
 */
const PUBLIC = { name: 'nstest-public', subnet: '198.51.100' }
const HOSTS = [PUBLIC, { name: 'nstest-home', subnet: '10.213.77' }]
/** Stands in for a metadata service. It is routed like the internet, so only the link-local rule blocks it. */
const LINK_LOCAL = '169.254.213.2'
const INTERNET = '192.88.99.2'

function removeHosts(): void {
  for (const { name } of HOSTS) {
    spawnSync(IP ?? 'ip', ['link', 'del', `${name}h`])
    spawnSync(IP ?? 'ip', ['netns', 'del', name])
  }
}

/** A killed engine leaves its bridge behind. The next one uses it, but never removes it. */
async function removeStaleBridge(): Promise<void> {
  const plain = await openRig()
  const networks = await (await plain.engine()).api.listNetworks()
  await plain.close()
  if (!networks.some(({ Name }) => Name === 'nightshift-egress')) spawnSync(IP ?? 'ip', ['link', 'del', 'nightshift0'])
}

/** Counts the conntrack entries of a source address. */
function conntrackCount(from: string): number {
  const options = { encoding: 'utf8', stdio: 'pipe', maxBuffer: Infinity } as const
  return execFileSync('conntrack', ['-L', '-s', from], options).split('\n').length - 1
}

function firewallRules(): string {
  return ['mangle', 'nat'].map(table => execFileSync('iptables', ['-t', table, '-S'], { encoding: 'utf8' })).join('')
}

/** Makes a program fail, except for --version, until the test ends. */
async function breakProgram(name: string): Promise<void> {
  await replaceProgram(name, '[ "$1" = --version ] || { echo broken >&2; exit 1; }')
}

/** Leaves only the host firewall in place until the test ends, as under gVisor. */
async function disableNamespaceFirewall(): Promise<void> {
  await replaceProgram('nsenter', 'true')
}

async function replaceProgram(name: string, script: string): Promise<void> {
  const dir = await folder({ [name]: `#!/bin/sh\n${script}\n` })
  chmodSync(join(dir, name), 0o755)
  vi.stubEnv('PATH', `${dir}:${process.env['PATH'] ?? ''}`)
  onTestFinished(() => void vi.unstubAllEnvs())
}

describe.skipIf((CONTAINER_SKIP_REASON ?? NO_NET) !== undefined)('a task with egress', () => {
  let rig: Rig
  let image: TestImage
  let hostServer: Server
  /** A task address that has conntrack entries. */
  let other: string | undefined
  const servers: ChildProcess[] = []
  const ip = (...args: string[]): void => {
    execFileSync(IP ?? 'ip', args)
  }

  /** Runs JavaScript in a task's network namespace, for what BusyBox cannot do. */
  const asTask = async <T>(
    code: string,
    then: (printed: string, address: string) => T,
    before?: () => void
  ): Promise<T> => {
    const ending = new AbortController()
    const onLog = vi.fn()
    const ran = rig.run(image, 'echo up; sleep 60', {
      container: { network: 'egress' },
      limits: { wallMs: 60_000 },
      signal: ending.signal,
      onLog
    })
    try {
      await vi.waitFor(() => expect(onLog).toHaveBeenCalled(), 60_000)
      const { State, NetworkSettings } = await runningContainer(await rig.engine(), { network: ['nightshift-egress'] })
      const inside = async (...words: string[]): Promise<string> =>
        (await promisify(execFile)('nsenter', [`--net=/proc/${State.Pid}/ns/net`, ...words])).stdout
      await vi.waitFor(async () => expect(await inside('iptables', '-S', 'INPUT')).toContain('hashlimit'))
      const address = NetworkSettings.Networks['nightshift-egress']?.IPAddress ?? ''
      before?.()
      return then(await inside(process.execPath, '-e', code), address)
    } finally {
      ending.abort()
      await ran
    }
  }

  beforeAll(async () => {
    // Namespaces left by a killed run would conflict.
    removeHosts()
    await removeStaleBridge()
    for (const { name, subnet } of HOSTS) {
      ip('netns', 'add', name)
      ip('link', 'add', `${name}h`, 'type', 'veth', 'peer', 'name', `${name}n`, 'netns', name)
      ip('addr', 'add', `${subnet}.1/24`, 'dev', `${name}h`)
      ip('link', 'set', `${name}h`, 'up')
      ip('-n', name, 'addr', 'add', `${subnet}.2/24`, 'dev', `${name}n`)
      ip('-n', name, 'link', 'set', `${name}n`, 'up')
      ip('-n', name, 'route', 'add', 'default', 'via', `${subnet}.1`)
      const server = spawn(
        IP ?? 'ip',
        [
          'netns',
          'exec',
          name,
          process.execPath,
          '-e',
          `for (const port of [53, 54]) { const s = require('dgram').createSocket('udp4').bind(port); ` +
            `s.on('message', (text, from) => s.send(text, from.port, from.address)) } ` +
            `for (const port of [53, 8081]) require('net').createServer(s => s.resume()).listen(port); ` +
            `require('net').createServer(s => s.end('hello from ${subnet}\\n` +
            `')).listen(8080, '0.0.0.0', () => console.log('up'))`
        ],
        { stdio: ['ignore', 'pipe', 'inherit'] }
      )
      servers.push(server)
      await once(server.stdout as NodeJS.EventEmitter, 'data')
    }
    for (const address of [INTERNET, LINK_LOCAL]) {
      ip('-n', PUBLIC.name, 'addr', 'add', `${address}/32`, 'dev', `${PUBLIC.name}n`)
      ip('route', 'add', address, 'via', `${PUBLIC.subnet}.2`)
    }
    hostServer = createServer(socket => {
      socket.end('hello from the host\n')
    })
    await new Promise<void>(resolve => {
      hostServer.listen(0, '0.0.0.0', resolve)
    })
    rig = await openRig({ egress: true })
    image = makeImage([await busyboxLayer()])
  })

  afterAll(async () => {
    // Clean up host state first, in case setup failed halfway.
    for (const server of servers) server.kill('SIGKILL')
    removeHosts()
    hostServer.close()
    await rig.close()
  })

  it('reaches the internet, and neither this machine nor its neighbours nor the metadata service', async () => {
    await disableNamespaceFirewall()
    const { port } = hostServer.address() as AddressInfo
    const { outcome, log } = await rig.run(
      image,
      [
        `nc -w 60 ${INTERNET} 8080 </dev/null || echo "internet: no"`,
        'nc -w 3 198.51.100.2 8080 </dev/null || echo "public: no"',
        'nc -w 3 10.213.77.2 8080 </dev/null || echo "neighbour: no"',
        `for host in 198.51.100.1 10.213.77.1 $(route -n 2>/dev/null | grep '^0.0.0.0' | tr ` +
          `-s ' ' | cut -d' ' -f2); do nc -w 2 $host ${port} </dev/null || echo "host: no"; done`,
        `nc -w 2 ${LINK_LOCAL} 8080 </dev/null || echo "metadata: no"`
      ].join('\n'),
      { container: { network: 'egress' } }
    )
    expect(outcome.ok).toBe(true)
    expect(log).toContain('hello from 198.51.100')
    expect(log).toContain('public: no')
    expect(log).toContain('neighbour: no')
    expect(log).toContain('metadata: no')
    expect(log).toContain('host: no')
    expect(log).not.toContain('hello from the host')
    expect(log).not.toContain('hello from 10.')
  })

  /** Stubs the host's DNS servers. */
  const useNameServers = (...addresses: string[]): void => {
    const spy = vi.spyOn(Resolver.prototype, 'getServers').mockReturnValue(addresses)
    onTestFinished(() => spy.mockRestore())
  }

  it('reaches the host DNS servers on UDP port 53 only', async () => {
    useNameServers('127.0.0.53', 'fd00::53', '10.213.77.2', '10.213.77.1')
    const own = createSocket({ type: 'udp4', reuseAddr: true }).bind(53, '10.213.77.1')
    own.on('message', (text, from) => own.send(text, from.port, from.address))
    onTestFinished(() => void own.close())
    const ask =
      `const socket = require('dgram').createSocket('udp4').on('message', text => console.log(String(text))); ` +
      `for (const host of ['10.213.77.1', '10.213.77.2', '198.51.100.2']) { ` +
      `for (const port of [53, 54]) socket.send(host + ':' + port, port, host); ` +
      `require('net').connect(53, host, () => console.log('tcp', host)) } setTimeout(process.exit, 60_000); ` +
      // The wait for forbidden answers starts after the expected ones.
      `socket.on('message', () => { if (--expected === 0) setTimeout(process.exit, 3000) })`
    const answers = async (expected: number): Promise<string[]> =>
      await asTask(`let expected = ${expected}; ${ask}`, printed => printed.trim().split('\n').sort())
    expect(await answers(2)).toEqual(['10.213.77.1:53', '10.213.77.2:53'])
    // The host changes networks, and a later rule must be restored.
    useNameServers('198.51.100.2')
    execFileSync('iptables', '-t mangle -D NIGHTSHIFT-FORWARD -d 198.51.100.0/24 -j DROP'.split(' '))
    expect(await answers(1)).toEqual(['198.51.100.2:53'])
  })

  it('gets the host DNS servers under a custom runtime, as gVisor cannot reach embedded DNS', async () => {
    useNameServers('127.0.0.53', '10.213.77.2')
    const other = await openRig({ egress: true, runtime: 'runc' })
    onTestFinished(async () => await other.close())
    const { log } = await other.run(image, 'cat /etc/resolv.conf', { container: { network: 'egress' } })
    expect(log).toBe('nameserver 10.213.77.2\n')
    // Other runtimes can use the embedded DNS server.
    useNameServers('127.0.0.1')
    const again = await other.run(image, 'cat /etc/resolv.conf', { container: { network: 'egress' } })
    expect(again.log).toMatch(/^nameserver /)
  })

  it('has its source ports remapped, so NAT cannot expose host services', async () => {
    // An engine restart inserts such a rule.
    const ahead = `POSTROUTING -d ${INTERNET} -j MASQUERADE`.split(' ')
    execFileSync('iptables', ['-t', 'nat', '-I', ...ahead])
    onTestFinished(() => void execFileSync('iptables', ['-t', 'nat', '-D', ...ahead]))
    const calls =
      `const socket = require('dgram').createSocket('udp4').bind(161); socket.send('', 54, '${INTERNET}', () => ` +
      `require('net').connect({ host: '${INTERNET}', port: 8081, localPort: 22 }, () => process.exit()))`
    const flows = await asTask(calls, (_, address) =>
      execFileSync('conntrack', ['-L', '-s', address], { encoding: 'utf8', stdio: 'pipe' })
    )
    // The reply tuple holds the translated port.
    const ports = [...flows.matchAll(/ sport=(?:22|161) .* dport=(\d+)/g)].map(([, port]) => Number(port))
    expect(ports.map(port => port >= 61_000)).toEqual([true, true])
  })

  it('cannot reach NAT ALG ports (NAT slipstreaming)', async () => {
    const calls =
      `const socket = require('dgram').createSocket('udp4'); for (const port of [21, 554, 1720, 5060, 6667, 8082]) { ` +
      `socket.send('', port, '${INTERNET}'); require('net').connect(port, '${INTERNET}').on('error', () => {}) } ` +
      `require('net').connect(8081, '${INTERNET}', () => process.exit())`
    // conntrack drops refused connections at once, so count packets at the receiver.
    const inPublic = (command: string): string =>
      execFileSync(IP ?? 'ip', ['netns', 'exec', PUBLIC.name, 'iptables', ...command.split(' ')], { encoding: 'utf8' })
    for (const kind of ['tcp', 'udp'])
      for (const ports of ['21:6667', '8082']) inPublic(`-A INPUT -p ${kind} --dport ${ports}`)
    const counts = await asTask(calls, () => [...inPublic('-S INPUT -v').matchAll(/dport \S+ -c (\d+)/g)])
    expect(counts.map(([, packets]) => packets !== '0')).toEqual([false, true, false, true])
  })

  it('finds no IPv6 address on the bridge', async () => {
    await rig.run(image, 'true', { container: { network: 'egress' } })
    expect(execFileSync(IP ?? 'ip', ['-6', 'address', 'show', 'nightshift0'], { encoding: 'utf8' })).toBe('')
  })

  it('has its DNS connections rate-limited too', async () => {
    useNameServers('10.213.77.2')
    const flood =
      `let port = 10_000; const next = () => { const socket = require('dgram').createSocket('udp4').bind(port); ` +
      `socket.send('', 53, '10.213.77.2', () => socket.close(++port < 20_000 ? next : undefined)) }; next()`
    const began = performance.now()
    const count = await asTask(flood, (_, address) => conntrackCount(address))
    expect(count).toBeGreaterThan(500)
    expect(count).toBeLessThan(1100 + (performance.now() - began) / 5)
  })

  it.each(['-D FORWARD -i nightshift0 -j NIGHTSHIFT-FORWARD', '-F NIGHTSHIFT-FORWARD'])(
    'has its firewall restored after %s',
    async change => {
      await disableNamespaceFirewall()
      execFileSync('iptables', ['-t', 'mangle', ...change.split(' ')])
      const script = 'nc -w 3 10.213.77.2 8080 </dev/null || echo "neighbour: no"'
      expect((await rig.run(image, script, { container: { network: 'egress' } })).log).toContain('neighbour: no')
    }
  )

  it('stays isolated during a firewall flush, and the rules are restored', async () => {
    const { port } = hostServer.address() as AddressInfo
    const calls =
      `for (const [host, port] of [['10.213.77.2', 8080], ['10.213.77.1', ${port}], ['198.51.100.2', 8080]]) ` +
      `require('net').connect(port, host).on('data', text => console.log(String(text))); setTimeout(() => ` +
      `require('net').connect(8081, '${INTERNET}', () => { console.log('internet'); process.exit() }), 1000)`
    const empty = (): void => {
      for (const hook of ['INPUT', 'FORWARD']) execFileSync('iptables', ['-t', 'mangle', '-F', `NIGHTSHIFT-${hook}`])
    }
    expect(await asTask(calls, printed => printed, empty)).toBe('internet\n')
    await vi.waitFor(() => expect(firewallRules()).toContain('-A NIGHTSHIFT-FORWARD'))
  })

  it('starts isolated if the firewall was flushed while it waited for a slot', async () => {
    await disableNamespaceFirewall()
    const one = await openRig({ egress: true, slots: 1 })
    onTestFinished(async () => await one.close())
    const [ending, onLog] = [new AbortController(), vi.fn()]
    const first = one.run(image, 'echo up; sleep 60', { limits: { wallMs: 60_000 }, signal: ending.signal, onLog })
    await vi.waitFor(() => expect(onLog).toHaveBeenCalled(), 60_000)
    const script = 'nc -w 3 10.213.77.2 8080 </dev/null || echo "neighbour: no"'
    const second = one.run(image, script, { container: { network: 'egress' } })
    await vi.waitUntil(async () => (await one.left()) === 2)
    execFileSync('iptables', ['-t', 'mangle', '-F', 'NIGHTSHIFT-FORWARD'])
    ending.abort()
    await first
    expect((await second).log).toContain('neighbour: no')
  })

  it('stays isolated despite third-party ACCEPT rules, such as those of Tailscale', async () => {
    await disableNamespaceFirewall()
    const { port } = hostServer.address() as AddressInfo
    for (const rule of ['FORWARD -d 10.213.77.2 -j ACCEPT', `INPUT -p tcp --dport ${port} -j ACCEPT`]) {
      execFileSync('iptables', ['-I', ...rule.split(' ')])
      onTestFinished(() => void execFileSync('iptables', ['-D', ...rule.split(' ')]))
    }
    const script = `nc -w 2 10.213.77.2 8080 </dev/null; nc -w 2 10.213.77.1 ${port} </dev/null; echo end`
    const { log } = await rig.run(image, script, { container: { network: 'egress' } })
    expect(log).toContain('end')
    expect(log).not.toContain('hello')
  })

  it('inherits no conntrack entries from the previous task at its address', async () => {
    const calling =
      `const s = require('dgram').createSocket('udp4').bind(7777, '${INTERNET}'); s.once('message', (_, from) => ` +
      `setInterval(() => s.send('author', from.port, from.address), 50)); console.log('up')`
    const author = spawn(IP ?? 'ip', ['netns', 'exec', PUBLIC.name, process.execPath, '-e', calling])
    servers.push(author)
    onTestFinished(() => void author.kill('SIGKILL'))
    await once(author.stdout, 'data')
    const listen = `const s = require('dgram').createSocket('udp4').bind(8888)
      s.on('message', text => { console.log(String(text)); process.exit() });`
    const heard = async (code: string) => await asTask(listen + code, (printed, address) => ({ printed, address }))
    const { printed, address } = await heard(`s.send('', 7777, '${INTERNET}')`)
    expect(printed).toBe('author\n')
    expect(await heard('setTimeout(process.exit, 1000)')).toEqual({ printed: '', address })
  })

  it('is not a node failure if it exits before its firewall is installed', async () => {
    for (let i = 0; i < 5; i++) {
      const { outcome } = await rig.run(image, 'exit 137', { container: { network: 'egress' } })
      expect(outcome).toMatchObject({ ok: false, failureClass: expect.not.stringMatching('node') as string })
    }
  })

  it('is stopped if its firewall cannot be installed', async () => {
    await breakProgram('nsenter')
    const { outcome } = await rig.run(image, 'sleep 60', { container: { network: 'egress' } })
    expect(outcome).toMatchObject({ failureClass: 'node', message: expect.stringContaining('broken') as string })
  })

  it('runs after another node of this machine has closed', async () => {
    await (await openRig({ egress: true })).close()
    const script = `nc -w 60 ${INTERNET} 8080 </dev/null; nc -w 1 10.213.77.2 8080 </dev/null`
    const both = [1, 2].map(async () => await rig.run(image, script, { container: { network: 'egress' } }))
    for (const { log } of await Promise.all(both)) expect(log.match(/hello.*/g)).toEqual(['hello from 198.51.100'])
  })

  it('has all its traffic counted, however soon it ends', async () => {
    const before = rig.executor.trafficBytes
    const script = `dd if=/dev/zero bs=1M count=4 | nc ${INTERNET} 8081`
    await rig.run(image, script, { container: { network: 'egress' } })
    await vi.waitFor(() => expect(rig.executor.trafficBytes - before).toBeGreaterThan(4 * 1024 ** 2))
  })

  it('has its new connections rate-limited', async () => {
    const flood =
      `const socket = require('dgram').createSocket('udp4'); let port = 10_000; ` +
      `const next = () => (++port > 30_000 ? socket.close() : socket.send('', port, '${INTERNET}', next)); next(); ` +
      `process.on('exit', () => console.log(process.uptime()))`
    const [count, seconds, address] = await asTask(
      flood,
      (printed, address) => [conntrackCount(address), Number(printed), address] as const
    )
    expect(count).toBeGreaterThan(500)
    // The limit is 200 a second after a burst of 1000, which is doubled here as a margin.
    expect(count).toBeLessThan(Math.max(10_000, 2000 + 200 * seconds))
    other = address
  })

  it('has limited connections to embedded DNS, as each uses engine memory', async () => {
    const flood =
      `let count = 0; const next = () => require('net').connect(53, '127.0.0.11').on('error', end)` +
      `.setTimeout(count > 100 ? 900 : 60_000, end)` +
      `.on('connect', function () { this.setTimeout(0); if (++count < 3000) next(); else end() }); ` +
      `function end() { console.log(count); process.exit() } next()`
    const count = await asTask(flood, Number)
    expect(count).toBeGreaterThan(100)
    expect(count).toBeLessThan(3000)
  })

  it("is refused where the owner does not allow it, unless the app is the owner's", async () => {
    const closed = await openRig()
    try {
      const { outcome } = await closed.run(image, 'true', { container: { network: 'egress' } })
      expect(outcome).toMatchObject({
        ok: false,
        failureClass: 'transport',
        message: expect.stringMatching(/asks for network egress/) as string
      })
      const { port } = hostServer.address() as AddressInfo
      const own = await closed.run(image, `nc -w 60 127.0.0.1 ${port} </dev/null`, {
        container: { network: 'egress', isOwn: true }
      })
      expect(own).toMatchObject({ outcome: { ok: true }, log: 'hello from the host\n' })
    } finally {
      await closed.close()
    }
  })

  it('leaves no network behind when its node closes', async () => {
    const own = await openRig({ egress: true })
    await rig.executor.close()
    await own.close()
    const networks = await (
      await own.engine()
    ).api.listNetworks({ filters: JSON.stringify({ label: ['nightshift.network'] }) })
    expect(networks).toEqual([])
    expect(firewallRules()).not.toMatch(/nightshift/i)
    if (other !== undefined) expect(conntrackCount(other)).toBe(0)
  })

  it('removes the network and names the required packages if firewall setup fails', async () => {
    await rig.executor.close()
    await breakProgram('iptables-restore')
    const own = await openRig({ egress: true })
    await own.close()
    expect(own.notes[0]).toMatch(/Tasks get no network.*broken.*util-linux/s)
    expect(existsSync('/sys/class/net/nightshift0')).toBe(false)
  })

  it('closes without a warning if the bridge outlives the network', async () => {
    await rig.executor.close()
    ip('link', 'add', 'nightshift0', 'type', 'bridge')
    onTestFinished(removeStaleBridge)
    const own = await openRig({ egress: true })
    await own.close()
    expect(own.notes).toEqual([])
    expect(firewallRules()).not.toMatch(/nightshift/i)
  })

  it('removes the rules and warns if conntrack cleanup fails', async () => {
    await rig.executor.close()
    const own = await openRig({ egress: true })
    await breakProgram('conntrack')
    await own.close()
    expect(own.notes).toEqual([expect.stringMatching(/could not be removed.*broken/s)])
    expect(firewallRules()).not.toMatch(/nightshift/i)
  })
})
