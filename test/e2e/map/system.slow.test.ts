// What `map` meets on a real system, for a user who is not `nobody`.
import { execFileSync, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { until } from '../../support/command.ts'
import { StandInGpus } from '../../support/gpus.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { sshServer } from './ssh-server.ts'

/** `daemon`, in a group that only a directory service knows. */
const USER = { uid: 1, gid: 43_210 }

function processTree(pid: number): number[] {
  const children = readdirSync(`/proc/${pid}/task`).map(task => readFileSync(`/proc/${pid}/task/${task}/children`))
  return [pid, ...(children.join(' ').match(/\d+/g) ?? []).flatMap(child => processTree(Number(child)))]
}

describe.runIf(process.getuid?.() === 0)('map', () => {
  let machines: UserMachines
  beforeAll(async () => {
    machines = await UserMachines.make({ user: USER })
    const [ssh, run] = [machines.path('../ssh'), machines.path('../run')]
    for (const path of [`${ssh}/ssh_config.d`, `${run}/nslcd`, `${run}/nvidia-persistenced`])
      mkdirSync(path, { recursive: true })
    execFileSync('mkfifo', [`${run}/nslcd/socket`, `${run}/nvidia-persistenced/socket`])
    writeFileSync(`${ssh}/ssh_config`, 'Include /etc/ssh/ssh_config.d/*.conf\n')
    writeFileSync(`${ssh}/ssh_config.d/20.conf`, 'StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n')
    writeFileSync(machines.path('../bin/getent'), `#!/bin/sh\necho lab:x:${USER.gid}:`, { mode: 0o755 })
    machines.laptopMounts = `mount --bind ${ssh} /etc/ssh && mount --bind ${run} /run`
    await machines.up()
  })
  afterAll(async () => await machines.close())

  it("runs ssh and git with the system's configuration", async () => {
    await machines.output(`ssh-keygen -qt ed25519 -N '' -f host-key; git init -q origin
      git -C origin -c user.name=a -c user.email=a@example.org commit -qm first --allow-empty`)
    const server = machines.start(`exec node -e '${sshServer(machines.path('../program/node_modules/ssh2'))}'`)
    onTestFinished(() => void server.kill())
    const url = `ssh://127.0.0.1:${Number(String(await once(server.stdout ?? server, 'data')))}`
    const script = `nightshift map "ssh ${url} echo {} && git clone -q ${url}$HOME/origin {}" ::: copy
      git -C copy log --format=%s`
    expect(await machines.output(script, { cwd: 'ssh' })).toBe('copy\nfirst\n')
  })

  it('does not blame --no-network after a local git pull, or rerun for a file name', async () => {
    const script = `git init -q a; git -C a -c user.name=a -c user.email=a@example.org commit -qm 1 --allow-empty
      git init -q b; touch indexdev.html
      nightshift map --no-network --output json 'git -C b pull -q ../a; gzip -kv {}' ::: indexdev.html 2>&1`
    expect(JSON.parse(await machines.output(script, { cwd: 'git' }))).toMatchObject({ succeeded: 1, notices: [] })
  })

  it('renames a directory for a script that hides the error', async () => {
    const script = `mkdir old; nightshift map --overwrite 'perl -e "rename qq(old), qq({}) or exit 1"' ::: new; ls`
    expect(await machines.output(script, { cwd: 'rename' })).toBe('new\n')
  })

  it('loses no try to a shutdown', async () => {
    const line = "'[ -e ~/booted ] || { echo waits; exec sleep 600; }; echo {}'"
    const id = (await machines.output(`nightshift map --detach --retries 1 ${line} ::: a`, { cwd: 'shutdown' })).trim()
    await until(async () => /waits$/m.test(await machines.output(`nightshift job logs ${id}`)))
    // all at once, as init does: the worker waits only a moment for its own signal
    spawnSync('kill', (await machines.pids('worker')).flatMap(processTree).reverse().map(String))
    await until(async () => (await machines.pids('worker')).length === 0)
    expect(await machines.output(`touch booted; nightshift up >&2; nightshift job attach ${id}`)).toBe('a\n')
  })

  describe('on another machine', () => {
    beforeAll(async () => {
      await machines.kill('worker')
      const { root } = new StandInGpus(machines.path('../gpus'))
      await machines.joinDesktop(`NIGHTSHIFT_GPU_ROOT=${root} PATH=${root}/bin:$PATH`)
    })

    it("gives the GPU's driver a cache there", async () => {
      const script = "nightshift map --gpus 1 'cd $CUDA_CACHE_PATH && echo {} >>kernels && cat kernels' :::"
      expect(await machines.output(`${script} a; ${script} b`, { cwd: 'gpu' })).toBe('a\na\nb\n')
    })

    it("stays there when libraries probe for this machine's services, and knows the caller's group", async () => {
      const script = `mkdir -m 700 ~/.nv; touch ~/.nv/index
        echo 'stat /run/nslcd/socket /var/run/nvidia-persistenced/socket; cat ~/.nv/index; id -gn' >probe
        nightshift map sh ::: probe`
      expect(await machines.output(script, { cwd: 'probes' })).toBe('lab\n')
    })

    it('names the credentials that a snapshot leaves out', async () => {
      const script = "echo x | tee data id_ed25519 >secrets.yaml.old; nightshift map --share snapshot 'ls; : {}' ::: 1"
      const { stdout, stderr } = await machines.run(script, { cwd: 'snapshot' })
      expect([stdout, stderr.match(/id_ed25519|secrets\.yaml\.old/g)?.length]).toEqual(['data\n', 2])
    })

    it('leaves no fetched file there after a crash and "down --leave"', async () => {
      await machines.output('echo unmistakable >data; nightshift map wc ::: data', { cwd: 'leave' })
      await machines.kill('worker')
      const search = 'grep -rls unmistakable . | wc -l'
      expect(await machines.output(`${search}; nightshift down --leave >&2; ${search}`, { on: 'desktop' })).toBe(
        '1\n0\n'
      )
    })
  })
})
