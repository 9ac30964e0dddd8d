import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { spawn } from 'node:child_process'
import { expect, it, onTestFinished } from 'vitest'
import { endOf } from '../../support/command.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { ROOT } from '../../upgrade/releases.ts'
import { Lab } from './lab.ts'

const MARK = `mark${process.pid}`
const STEPS = 12

// Each step shows in the process list where this run began.
const SCRIPT = `#!/usr/bin/env Rscript
file <- file.path(Sys.getenv("CHECKPOINT_DIR"), "state.rds")
state <- if (file.exists(file)) readRDS(file) else list(step = 0, total = 0)
from <- state$step
while (state$step < ${STEPS}) {
  system2("sh", c("-c", shQuote("sleep 1; :"), paste0("${MARK}-from-", from, "-at-", state$step)))
  state <- list(step = state$step + 1, total = state$total + median(0:(2 * state$step)))
  saveRDS(state, paste0(file, ".new"))
  file.rename(paste0(file, ".new"), file)
}
writeLines(format(state$total), file.path(Sys.getenv("TASK_RESULTS_DIR"), "total.txt"))`

/** Builds as the lab's user, but outside of its network namespace, which reaches no package mirror. */
async function buildImage({ machines }: Lab): Promise<void> {
  await machines.output(`mkdir recipe; echo '{"debian": ["r-base-core"], "install": "full"}' > recipe/image.json`)
  const [home, program, ranges] = [machines.path(), machines.path('../program'), machines.path('../ranges')]
  await writeFile(ranges, 'nobody:1000000:65536\n', { mode: 0o644 })
  const script = `mount --bind ${ranges} /etc/subuid; mount --bind ${ranges} /etc/subgid; mount --rbind ${ROOT} ${program}
    exec setpriv --reuid 65534 --regid 65534 --clear-groups ${home}/../bin/nightshift image build recipe --name team/r:1 --out r.tar`
  const env = { HOME: home, PATH: `${home}/../bin:/usr/bin:/bin`, NIGHTSHIFT_TRUSTED_FOLDERS: `${home}/recipe` }
  const built = await endOf(spawn('unshare', ['--mount', 'sh', '-ec', script], { cwd: home, env }))
  expect(built.code, built.stderr).toBe(0)
}

const canRun = existsSync('/usr/bin/mmdebstrap') && (await whyNoNetworks()) === undefined

it.runIf(canRun)('an R app is killed on a volunteer, resumes from its checkpoint, and is paid', async () => {
  const lab = await Lab.open()
  const { machines } = lab
  onTestFinished(async () => await machines.close())
  await buildImage(lab)
  const manifest = { platform_config: { container: 'team/r:1', checkpoint: { interval: 1 } } }
  const job = endOf(
    machines.start(`${lab.app('medians', 'main.R', SCRIPT, manifest)}
      nightshift image import r.tar --name team/r:1 >&2; echo > one
      nightshift job run --app ./medians --input one --out out >&2 && cat out/total.txt`)
  )
  await lab.seeProcess(new RegExp(`^${MARK}-from-0-at-6$`))
  await lab.crashVolunteer()
  await lab.seeProcess(new RegExp(`^${MARK}-from-[1-9]`))
  expect(await job).toMatchObject({ code: 0, stdout: `${(STEPS * (STEPS - 1)) / 2}\n` })
  await lab.expectPaid(0)
})
