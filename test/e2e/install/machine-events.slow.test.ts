import { execFileSync } from 'node:child_process'
import { rm } from 'node:fs/promises'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { whyNoNetworks } from '../../support/netns.ts'
import { copyOfNode } from '../../support/node-copy.ts'
import { UserMachines } from '../../support/user-machines.ts'

// scripts/test-guest repeats some of this under a real systemd.

let machines: UserMachines

function treeOf(pid: number): number[] {
  const children = execFileSync('sh', ['-c', `pgrep -P ${pid} || true`], { encoding: 'utf8' }).match(/\d+/g) ?? []
  return [...children.flatMap(child => treeOf(Number(child))), pid]
}

describe.runIf((await whyNoNetworks()) === undefined)('a machine', () => {
  beforeEach(async () => {
    machines = await UserMachines.make()
  })
  afterEach(async () => await machines.close())

  it('says that the Node of its nodes is gone, with a remedy that works', async () => {
    await copyOfNode(machines.path('old'))
    await machines.output('PATH=~/old/bin:$PATH nightshift up')
    await rm(machines.path('old'), { recursive: true })
    await machines.output('nightshift app new hello; seq 9 >in')
    expect((await machines.run('nightshift doctor --no-self-tests')).stdout).toContain('NODE_GONE')
    for (const command of ['status', 'up', 'job run --app hello --partitioner lines --input in --out out --timeout 60'])
      expect((await machines.run(`nightshift ${command}`)).stderr).toMatch(/gone: .*old\/bin\/node[^]*nightshift down/)
    expect(await machines.output('nightshift down >&2; nightshift up >&2; nightshift map echo ::: a')).toBe('a\n')
  })

  it("spends none of a chunk's tries on a shutdown", async () => {
    const manifest = { name: 'nap', version: '1.0', platform: 'host', entrypoint: 'main.sh' }
    await machines.up()
    const submitted = await machines.output(`mkdir -p nap/app; echo '${JSON.stringify(manifest)}' >nap/manifest.json
      echo 'sleep 987' >nap/app/main.sh; seq 3 >in
      NIGHTSHIFT_TRUSTED_FOLDERS=~/nap nightshift job run --detach --app nap --input in --output json`)
    const [worker = 0] = await machines.pids('worker')
    await vi.waitFor(() =>
      expect(String(execFileSync('ps', ['-o', 'args=', '-p', treeOf(worker).join()]))).toContain('sleep 987')
    )
    // The tasks get the signal first, and some are gone before their turn.
    execFileSync('sh', ['-c', `kill ${treeOf(worker).join(' ')} 2>/dev/null || true`])
    await vi.waitFor(async () => expect(await machines.pids('worker')).toEqual([]))
    const { id } = JSON.parse(submitted) as { id: string }
    const explained = await machines.output(`nightshift job tasks ${id} --output json`)
    expect(explained).toContain('DRAINING')
    expect(explained).not.toContain('"FAILED"')
  })

  it('stays awake during a map, until its owner turns that off or the processes die', async () => {
    // Stands in for a systemd before 257.
    await machines.output(`mkdir bin; PATH=~/bin:$PATH
      printf '%s\\n' '#!/bin/sh' '[ "$4" = --mode=block ] || exit 1' 'shift 4' '"$@"' >bin/systemd-inhibit; chmod +x bin/*
      nightshift up; nightshift map --detach sleep ::: 600`)
    const expectHeld = async (count: number) =>
      await vi.waitFor(
        async () =>
          expect(Number((await machines.run('pgrep -cf "^/bin/sh $HOME/bin/systemd-inhibit"')).stdout)).toBe(count),
        { interval: 500 }
      )
    await expectHeld(3)
    await machines.output('nightshift config set keepAwake false')
    await expectHeld(0)
    await machines.output('nightshift config unset keepAwake')
    await expectHeld(3)
    await machines.kill()
    await expectHeld(0)
  })
})
