import { expect, it, onTestFinished } from 'vitest'
import type { Finding } from '../../../src/model/findings.ts'
import { pathWithBubblewrap } from '../../support/bubblewrap.ts'
import { UserMachines } from '../../support/user-machines.ts'

// Two settings of clusters that must not cost the sandbox.

/** Writes a `host` app without network access, which reports its environment and whether it can open a socket. */
const WRITE_APP = `
mkdir -p probe/app
echo '{"name": "probe", "version": "1.0", "platform": "host", "entrypoint": "main.sh",
  "platform_config": {"programs": ["perl"]}}' > probe/manifest.json
cat > probe/app/main.sh <<'END'
echo x > /dev/shm/file
perl -e 'print socket(S, 2, 1, 0) ? "socket" : "no socket", " [$ENV{SECRET}]"' > $TASK_RESULTS_DIR/seen
END`

const WORK = `set -e
export SECRET=leaked NIGHTSHIFT_TRUSTED_FOLDERS=$PWD/probe
nightshift up > /dev/null
trap 'nightshift down > /dev/null' EXIT
nightshift doctor --output json > ~/doctor.json || true
echo a > input
readlink /proc/self/ns/mnt > ~/outside
nightshift map 'echo {} > kept; readlink /proc/self/ns/mnt' ::: inside > ~/inside
nightshift map --no-network echo ::: offline > /dev/null 2> ~/notices || true
nightshift job run --app probe --input input --out result > /dev/null
cat kept result/seen`

async function workOn(prefix: string) {
  const machines = await UserMachines.make()
  onTestFinished(async () => await machines.close())
  await machines.output(`${WRITE_APP}\ncat > work.sh <<'WORK'\n${WORK}\nWORK`, { cwd: 'project' })
  const printed = await machines.output(`${prefix} bash work.sh`, { cwd: 'project' })
  const { checks } = JSON.parse(await machines.output('cat doctor.json')) as { checks: readonly Finding[] }
  const isSandboxed = (await machines.run('grep -q mnt inside && ! cmp -s inside outside')).code === 0
  return { printed, isSandboxed, notices: await machines.output('cat notices'), checks }
}

function expectSelfTests(checks: readonly Finding[]): void {
  expect(checks.filter(({ code }) => code === 'SELF_TEST')).toMatchObject([
    { severity: 'ok', text: expect.stringContaining('docker, host, python-wasm, wasm') }
  ])
}

it('keeps the sandbox without network namespaces, and apps stay offline', async () => {
  // the limit holds for this user namespace and all below it
  const limit = `unshare --user --map-current-user --keep-caps sh -c \
    'echo 0 > /proc/sys/user/max_net_namespaces && exec setpriv --inh-caps -all --ambient-caps -all "$@"' sh`
  const { printed, isSandboxed, notices, checks } = await workOn(limit)
  expect({ printed, isSandboxed }).toEqual({ printed: 'inside\nno socket []', isSandboxed: true })
  expect(notices).toMatch(/NS_E_NOT_PLACED.*network namespaces/)
  expect(checks.find(({ code }) => code === 'ISOLATION')?.remedy).toContain('user.max_net_namespaces')
  expectSelfTests(checks)
})

it('keeps the sandbox with bubblewrap 0.4', async () => {
  const { printed, isSandboxed, checks } = await workOn(`PATH=${await pathWithBubblewrap('oldest', '$PATH')}`)
  expect({ printed, isSandboxed }).toEqual({ printed: 'inside\nsocket []', isSandboxed: true })
  expectSelfTests(checks)
})
