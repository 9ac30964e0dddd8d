import { writeFile } from 'node:fs/promises'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { archiveOf, BUSYBOX, busyboxLayer, makeImage, tar } from '../../containers/support/image.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { VolunteerPool } from '../../support/volunteers.ts'

const OPTIONS = '--input one.txt --confidence 99.999'
const on = 'host1'

describe.runIf(process.getuid?.() === 0 && BUSYBOX !== undefined)("a volunteer's damaged cache", () => {
  let machines: UserMachines
  let pool: VolunteerPool

  beforeAll(async () => {
    machines = await UserMachines.make()
    pool = await VolunteerPool.start(machines)
    await pool.add(['native'])
    const base = await busyboxLayer()
    const genes = await tar([{ name: 'genes', content: 'known\n' }])
    for (const [name, layers] of Object.entries({ genes: [base, genes], twin: [genes, base] }))
      await writeFile(machines.path(`${name}.tar`), await archiveOf(makeImage(layers), name), { mode: 0o644 })
    await machines.output(`echo 1 >one.txt
      for name in genes twin; do
        nightshift image import $name.tar --name localhost/$name:1
        mkdir -p $name/app
        jq -n --arg name $name '{$name, version: "1.0", entrypoint: "main.sh", platform: "docker", determinism: "bitwise",
          platform_config: {container: "localhost/\\($name):1"}}' >$name/manifest.json
        echo '{ cat /genes; tail -n 1 /app/table; } >"$TASK_RESULTS_DIR/out"' >$name/app/main.sh
        seq 10000 >$name/app/table
      done`)
  })
  afterAll(async () => await machines.close())

  /** Whether the volunteer's own result was right. */
  async function isRight(app = 'genes'): Promise<boolean> {
    const before = await pool.json<Earnings>('status', on)
    await pool.run(app, OPTIONS)
    expect(await machines.output('cat out/out')).toBe('known\n10000\n')
    const decided = ({ today }: Earnings) => today.accepted + today.rejected
    await expect.poll(async () => decided(await pool.json('status', on))).toBeGreaterThan(decided(before))
    return (await pool.json<Earnings>('status', on)).today.rejected === before.today.rejected
  }

  /** Overwrites bytes in place, as a faulty disk would. */
  async function damage(tests: string, text: string): Promise<void> {
    const script = `files=$(find ~ -type f ${tests} 2>/dev/null || true); [ "$files" ]
      for file in $files; do
        mode=$(stat -c %a $file); chmod u+w $file
        printf '${text}' | dd of=$file bs=1 seek=$(($(stat -c %s $file) - 6)) conv=notrunc; chmod $mode $file
      done`
    await machines.output(script, { on })
  }

  it('is repaired before its first use after a restart, also where images share the file', async () => {
    expect([await isRight(), await isRight('twin')]).toEqual([true, true])
    await machines.output('nightshift down', { on })
    await damage(`-path '*${on}*/unpacked/images/*' -name genes`, 'wrong')
    await machines.output('nightshift lend', { on })
    expect([await isRight(), await isRight('twin')]).toEqual([true, true])
  })

  it.for([
    ['image', `-path '*${on}*/unpacked/images/*' -name genes`],
    ['app', `-path '*${on}*' -size 48894c`]
  ] as const)('costs one result if the %s is damaged while the worker runs', async ([, tests]) => {
    await damage(tests, 'wrong')
    expect(await isRight()).toBe(false)
    await machines.output(`nightshift node pardon ${on}`)
    expect(await isRight()).toBe(true)
  })
})

interface Earnings {
  readonly today: { readonly accepted: number; readonly rejected: number }
}
