import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { until } from '../../support/command.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { exec } from '../../upgrade/releases.ts'

const MIB = 1024 ** 2
/** Only then do the machines have networks of their own. */
const IS_ROOT = process.getuid?.() === 0
const COPY = `rm -f large.copy; touch large; nightshift map 'cat {} >{}.copy' ::: large`

let machines: UserMachines

async function asRoot(on: string, script: string): Promise<string> {
  const [program = '', ...args] = [...machines.internet.on(on), 'sh', '-ec', script]
  return (await exec(program, args)).stdout
}

async function run(script: string) {
  const before = await machines.internet.received('desktop')
  const ended = await machines.run(`set -e\n${script}`, { cwd: 'work' })
  return { ...ended, mib: ((await machines.internet.received('desktop')) - before) / MIB }
}

async function succeed(script: string) {
  const ended = await run(script)
  expect(ended.code, ended.stdout + ended.stderr).toBe(0)
  return ended
}

/** Runs a line on the other machine, and under GNU parallel. */
async function compare(line: string, mapOptions = '') {
  const actual = await succeed(`nightshift map ${mapOptions} ${line}`)
  const expected = await succeed(`parallel --will-cite -k ${line}`)
  expect(actual.stdout).toBe(expected.stdout)
  return actual
}

async function restart({ coordinator = '', worker = '' } = {}): Promise<void> {
  await machines.kill()
  await machines.output(`rm -rf .local/share/nightshift/*; ${coordinator} nightshift up --no-worker`)
  await machines.output('chmod -R u+rwX .; rm -rf .local/share/nightshift/*', { on: 'desktop' })
  await machines.joinDesktop(worker)
}

async function onSlowLink<T>(rate: string, work: () => Promise<T>): Promise<T> {
  for (const on of ['laptop', 'desktop'])
    await asRoot(on, `tc qdisc add dev eth root tbf rate ${rate} burst 128k latency 20ms`)
  try {
    return await work()
  } finally {
    for (const on of ['laptop', 'desktop']) await asRoot(on, 'tc qdisc del dev eth root')
  }
}

describe.runIf(IS_ROOT)('data on its way to another machine', () => {
  beforeAll(async () => {
    machines = await UserMachines.make()
    await restart()
    await succeed(`head -c 48M /dev/urandom >large; mkdir many; head -c 24M large | split -b 16K -d -a 4 - many/
      echo >empty; nightshift map 'cat {} | dd | cksum; sleep 0' ::: empty`)
  })
  afterAll(async () => await machines.close())

  it('arrives and returns whole at the boundaries of packets, writes and blocks', async () => {
    const sizes = [4096, 65_519, 262_064, MIB, 4 * MIB].flatMap(size => [size - 1, size, size + 1])
    await succeed(`mkdir sizes; cd sizes; for n in ${sizes.join(' ')}; do tail -c $n ../large >$n.in; done
      nightshift map 'tee {.}.out <{}' ::: *.in | cmp - <(cat *.in)
      for f in *.in; do cmp $f \${f%.in}.out; done`)
  })

  it('is fetched ahead in a directory that is read in order, in proportion to what was read', async () => {
    await succeed(`echo 'set -- many/*; cat "\${@:1:256}" | cksum; sleep 3' >first.sh`)
    const { mib } = await compare('bash ::: first.sh')
    expect(mib).toBeGreaterThan(1.5 * 4)
    expect(mib).toBeLessThan(3.5 * 4)
  })

  it('is not taken from a prefetch once the file has changed', async () => {
    await compare(`'cat $(ls -d {}/* | head -100) | cksum' ::: many`)
    await succeed('for n in 0101 0110 0260 0300; do echo changed >many/$n; done; rm many/0102')
    await compare(`'cat {}/* | cksum' ::: many`)
  })

  it('includes a credential of a named directory only when a command reads it', async () => {
    await succeed(`mkdir keys; for n in {10..39}; do echo $n >keys/$n.pem; done
      echo '-----BEGIN PRIVATE KEY-----' >keys/21.pem; echo 'cat $(ls -d $1/* | head -$2); sleep 1' >some.sh`)
    expect((await compare('sh some.sh ::: keys ::: 10')).stderr).not.toContain('21.pem')
    const cached = await machines.run('grep -rlsx -e "-----BEGIN PRIVATE KEY-----" .local', { on: 'desktop' })
    expect(cached.stdout).toBe('')
    expect((await compare('sh some.sh ::: keys ::: 30')).stderr).toContain('21.pem')
  })

  it('reaches a queued command while the previous one runs', async () => {
    await succeed(`mkdir parts; head -c 24M large | split -b 6M -d - parts/
      echo 'cksum $1; [ $1 = parts/00 ] || until [ -e ~/go ]; do sleep .2; done' >wait.sh`)
    const before = await machines.internet.received('desktop')
    const running = compare('-j2 sh wait.sh ::: parts/*', '--share all')
    await until(async () => (await machines.internet.received('desktop')) - before > 24 * MIB)
    await machines.output('touch go')
    await running
  })

  it('stays where it is if commands read little of it, even after they have read other inputs whole', async () => {
    await succeed(
      'mkdir huge; for n in 1 2 3; do head -c 100K large >huge/$n; done; cp large huge/4; truncate -s 2G huge/4'
    )
    const { mib } = await compare(`-j2 'dd if={} bs=64K count=16 | cksum; sleep 1' ::: huge/*`)
    expect(mib).toBeLessThan(8)
  })

  it('is compressed on a slow link', async () => {
    await succeed('seq 9000000 | head -c 64M >text')
    const { mib } = await onSlowLink('20mbit', async () => await compare('cksum ::: text'))
    expect(mib).toBeLessThan(48)
  })

  const FAULTS = { cut: 'reject with tcp reset', corrupted: '@th,4000,32 set 0x12345678' }
  describe.each(['desktop', 'laptop'])('to the %s', to => {
    it.each(Object.entries(FAULTS))('has the right bytes after it was %s half-way', async (_, action) => {
      const once =
        'iifname eth ip protocol tcp meta length > 1000 quota over 20 mbytes limit rate 1/day burst 1 packets'
      await asRoot(
        to,
        `nft 'table ip fault { chain in { type filter hook input priority 0; ${once} counter ${action}; }; }'`
      )
      const { code, stderr } = await run(`${COPY}; cmp large large.copy`)
      expect(await asRoot(to, 'nft list table ip fault; nft delete table ip fault')).toContain('counter packets 1 ')
      expect(code, stderr).toBe(0)
    })
  })

  it.each(['desktop', 'laptop'])('ends with an error and no output when the disk of the %s fills up', async on => {
    const state = machines.path('..', on, '.local/share/nightshift')
    await machines.kill()
    await exec('mount', ['-t', 'tmpfs', '-o', 'size=4G,uid=65534,gid=65534,mode=700', 'tmpfs', state])
    try {
      await restart()
      await succeed('nightshift map cat ::: empty')
      const before = await machines.internet.received(on)
      const { code, stderr } = await onSlowLink('100mbit', async () => {
        const running = run(COPY)
        await until(async () => (await machines.internet.received(on)) - before > 4 * MIB)
        await exec('sh', ['-c', `mount -o remount,size=$(($(du -sm ${state} | cut -f1) + 16))M ${state}`])
        return await running
      })
      expect(stderr.includes('coordinator')).toBe(on === 'laptop')
      expect([code, stderr]).toEqual([3, expect.stringMatching(/ENOSPC|No space left/)])
      await exec('mount', ['-o', 'remount,size=4G', state])
      await succeed(`[ ! -e large.copy ]; ${COPY}; cmp large large.copy`)
    } finally {
      await machines.kill()
      await exec('umount', ['--lazy', state])
    }
  })
})
