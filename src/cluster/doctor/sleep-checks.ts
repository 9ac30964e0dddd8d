import { existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { wantsToStayAwake } from '../../node/keep-awake.ts'
import { ownerFile, readOwnerRules } from '../../node/owner-watch.ts'
import { commandOutput } from '../../runtime/hardware/owner-activity.ts'
import { formatDuration } from '../../util/format.ts'
import { PACKAGE_ROOT } from '../../util/program-files.ts'
import { quoted } from '../../model/shell-word.ts'
import { tryReadText } from '../../util/try-read.ts'
import { type Finding, note, warning } from '../../model/findings.ts'

/** What suspends this machine on mains power when nobody uses it. */
interface AutoSuspend {
  readonly by: string
  readonly afterSeconds?: number
  readonly remedy: string
}

/** Reports whether this machine will be asleep when it should work. */
export async function checkSleep(workerDir: string): Promise<readonly Finding[]> {
  const suspend = (await gnomeSuspend()) ?? kdeSuspend() ?? (await logindSuspend())
  if (suspend === undefined || (await isSuspendMasked())) return []
  const { by, afterSeconds, remedy } = suspend
  const when =
    afterSeconds === undefined ? 'when it is idle' : `after ${formatDuration(afterSeconds * 1000)} without input`
  const text = `${by} suspends this machine ${when}`
  // The node's checks report invalid settings.
  const rules = await readOwnerRules(ownerFile(workerDir)).catch(() => undefined)
  if ((rules?.schedule ?? null) !== null)
    return [warning('SLEEPS_BEFORE_HOURS', `${text}, so it will be asleep before its hours begin`, remedy)]
  if (!(await wantsToStayAwake()))
    return [
      note('SLEEPS_AT_WORK', `${text}, even while it has work`, '"nightshift config unset keepAwake" prevents that')
    ]
  if ((await commandOutput('systemd-inhibit', ['--what=sleep', '--who=Nightshift', 'true'])) !== undefined)
    return [note('SLEEPS', `${text}; work keeps it awake, but does not wake it`, remedy)]
  const rulesFile = quoted(join(PACKAGE_ROOT, 'docs/nightshift-awake.rules'))
  const allow = `allow it: "sudo install -m 644 ${rulesFile} /etc/polkit-1/rules.d"`
  return [warning('SLEEPS_AT_WORK', `${text}, and only a user at its screen may prevent that`, allow)]
}

async function isSuspendMasked(): Promise<boolean> {
  const states = await commandOutput('systemctl', ['show', '--property=LoadState', 'sleep.target', 'suspend.target'])
  return states?.includes('masked') === true
}

async function gnomeSuspend(): Promise<AutoSuspend | undefined> {
  const schema = 'org.gnome.settings-daemon.plugins.power'
  const settings = (await commandOutput('gsettings', ['list-recursively', schema])) ?? ''
  const afterSeconds = Number(/ sleep-inactive-ac-timeout (\d+)$/m.exec(settings)?.[1] ?? 0)
  if (afterSeconds === 0 || !/ sleep-inactive-ac-type '(suspend|hibernate)'$/m.test(settings)) return undefined
  return {
    by: 'GNOME',
    afterSeconds,
    remedy: `turn that off: "gsettings set ${schema} sleep-inactive-ac-type nothing"`
  }
}

/** Plasma 6 suspends unless its settings say otherwise. */
function kdeSuspend(): AutoSuspend | undefined {
  if (!(Number(process.env['KDE_SESSION_VERSION']) >= 6)) return undefined
  const [action] = [process.env['XDG_CONFIG_HOME'] || join(homedir(), '.config'), '/etc/xdg'].flatMap(
    dir =>
      /^\[AC\]\[SuspendAndShutdown\][^[]*^AutoSuspendAction=(\d+)/m.exec(
        tryReadText(join(dir, 'powerdevilrc')) ?? ''
      )?.[1] ?? []
  )
  return action === '0' ? undefined : { by: 'KDE', remedy: 'turn that off in System Settings, under Power Management' }
}

async function logindSuspend(): Promise<AutoSuspend | undefined> {
  if (!existsSync('/run/systemd/system')) return undefined
  const action = await commandOutput('loginctl', ['show-session', '--property=IdleAction', '--value'])
  if (!/suspend|hibernate|sleep/.test(action ?? '')) return undefined
  return { by: 'logind', remedy: 'set IdleAction=ignore in /etc/systemd/logind.conf' }
}
