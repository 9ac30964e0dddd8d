import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { RouterAddresses } from '../../src/network/router-addresses.ts'
import { openRig, SOCKET, CONTAINER_SKIP_REASON } from './support/engine.ts'
import { busyboxLayer, makeImage } from './support/image.ts'

const CAN_FIREWALL =
  CONTAINER_SKIP_REASON === undefined &&
  process.getuid?.() === 0 &&
  SOCKET?.includes('podman') !== true &&
  spawnSync('sh', ['-c', 'ip -V && conntrack --version']).status === 0

/** A chain of hops, each serving its name on a public address. */
const HOPS = ['router', 'modem', 'server'].map((name, i) => ({
  name,
  space: `nstest-${name}`,
  subnet: `10.213.${80 + i}`,
  address: `192.88.99.${17 + i}`
}))
const [ROUTER = '', MODEM = '', SERVER = ''] = HOPS.map(({ address }) => address)
const BEYOND = '192.88.99.16/28'
const UNUSED_ADDRESS = '203.0.113.1'

function ip(line: string): void {
  execFileSync('ip', line.split(' '))
}

function removeHops(): void {
  spawnSync('ip', ['link', 'del', 'nstest-out0'])
  for (const { space } of HOPS) spawnSync('ip', ['netns', 'del', space])
}

describe.runIf(CAN_FIREWALL)('the public address of a router', () => {
  const servers: ChildProcess[] = []

  beforeAll(async () => {
    removeHops()
    for (const [i, { name, space, subnet, address }] of HOPS.entries()) {
      const before = i === 0 ? '' : `-n ${HOPS[i - 1]?.space} `
      ip(`netns add ${space}`)
      ip(`${before}link add nstest-out${i} type veth peer name in netns ${space}`)
      ip(`${before}addr add ${subnet}.1/24 dev nstest-out${i}`)
      ip(`${before}link set nstest-out${i} up`)
      for (const own of [`${subnet}.2/24`, address]) ip(`-n ${space} addr add ${own} dev in`)
      ip(`-n ${space} link set in up`)
      ip(`-n ${space} route add default via ${subnet}.1`)
      for (const far of [BEYOND, UNUSED_ADDRESS]) ip(`${before}route add ${far} via ${subnet}.2`)
      const code =
        `for (const [name, value] of [['ip_forward', '1'], ['icmp_ratelimit', '0']]) ` +
        `fs.writeFileSync('/proc/sys/net/ipv4/' + name, value); ` +
        `net.createServer(s => s.end('${name}\\n')).listen(80, '0.0.0.0', () => console.log('up'))`
      const server = spawn('ip', ['netns', 'exec', space, process.execPath, '-e', code])
      servers.push(server)
      await once(server.stdout, 'data')
    }
  })

  afterAll(() => {
    for (const server of servers) server.kill('SIGKILL')
    removeHops()
  })

  it('is blocked for running apps once peers report it, unlike a reported server', async () => {
    let named: readonly string[] = []
    const rig = await openRig({ egress: true, seenAt: () => named })
    onTestFinished(rig.close)
    const image = makeImage([await busyboxLayer()])
    const call = (address: string): string => `nc -w 2 ${address} 80 </dev/null`
    const options = { container: { network: 'egress' }, limits: { wallMs: 60_000 } } as const
    const onLog = (): void => {
      named = [SERVER, ROUTER, MODEM]
    }
    const running = await rig.run(image, `while ${call(ROUTER)}; do sleep 0.2; done`, { ...options, onLog })
    expect(running).toMatchObject({ outcome: { ok: true }, log: expect.stringContaining('router') as string })
    named = []
    const next = await rig.run(image, [ROUTER, MODEM, SERVER].map(call).join(' 2>/dev/null\n'), options)
    expect(next.log).toBe('server\n')
  })

  it('is probed even if malicious peers keep reporting other addresses first', async () => {
    let fakeOctet = 20
    const routers = new RouterAddresses(() => [...Array.from({ length: 4 }, () => `192.88.99.${fakeOctet++}`), ROUTER])
    await routers.look()
    await routers.look()
    expect(routers.found).toEqual([ROUTER])
  })

  it('is not inferred when a firewall rejects probes to every address', async () => {
    const rule = (change: string): void => ip(`netns exec nstest-router iptables ${change} FORWARD -p udp -j REJECT`)
    rule('-A')
    onTestFinished(() => rule('-D'))
    const routers = new RouterAddresses(() => [SERVER])
    await routers.look()
    expect(routers.found).toEqual([])
  })
})
