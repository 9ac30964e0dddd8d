export const ROLES = ['coordinator', 'worker'] as const
export type ServiceRole = (typeof ROLES)[number]

/** What a service runs, and within which limits. */
export interface ServiceSpec {
  readonly role: ServiceRole
  /** program and arguments, with absolute paths */
  readonly command: readonly string[]
  /** a service has none of the variables of the shell that installed it */
  readonly env: Readonly<Record<string, string>>
  /** most memory of the node and its sandboxes, as systemd writes it, e.g. `90%` or `8G` */
  readonly memoryMax: string
  /** longest time a stop may take */
  readonly stopSeconds: number
  /** the only machine that may start it, where several read the same home directory */
  readonly host?: string
  /** systemd may put the node into a user namespace, and bubblewrap still works there */
  readonly namespaces: boolean
  /** bubblewrap is installed set-uid, so the service must be allowed new privileges */
  readonly setuidBwrap: boolean
  /** version; 0 where there is none */
  readonly systemd: number
}

/** The first version of systemd that can wait longer from restart to restart. */
const RESTART_STEPS = 254

/**
 * A systemd unit. The node's runners are in its control group, so the memory limit counts for all together. Containers
 * and programs can have groups outside of it, and are held only in that the node lends no more. The node's
 * keys and tokens stay in the data folder.
 */
export function systemdUnit({
  role,
  command,
  env,
  host,
  memoryMax,
  stopSeconds,
  namespaces,
  setuidBwrap,
  systemd
}: ServiceSpec): string {
  const worker = role === 'worker'
  return sections({
    Unit: [
      `Description=Nightshift ${role}${worker ? ': lends this machine to batch work' : ''}`,
      ...(host === undefined ? [] : [`ConditionHost=${host}`]),
      // a full disk or a lost network may take a night to come back: never give up
      'StartLimitIntervalSec=0'
    ],
    Service: [
      'Type=exec',
      // only here a dollar sign would begin a variable
      `ExecStart=${command.map(quoted).join(' ').replaceAll('$', '$$$$')}`,
      ...Object.entries(env).map(([name, value]) => `Environment=${quoted(`${name}=${value}`)}`),
      'Restart=on-failure',
      ...(systemd >= RESTART_STEPS ? ['RestartSec=5', 'RestartSteps=6', 'RestartMaxDelaySec=300'] : ['RestartSec=30']),
      // a wrong command line stays wrong
      'RestartPreventExitStatus=2',
      // the node ends its sandboxes itself, after handing over their results
      'KillMode=mixed',
      `TimeoutStopSec=${stopSeconds}`,
      // a stranger's app that took too much memory must not end the node
      'OOMPolicy=continue',
      `MemoryMax=${memoryMax}`,
      'TasksMax=8192',
      'LimitNOFILE=65536',
      // no dump fits, and with 0 the node could not give its apps their `DUMP_BYTES`
      'LimitCORE=1',
      ...(worker
        ? ['Nice=10', 'CPUWeight=20', 'IOSchedulingClass=best-effort', 'IOSchedulingPriority=7', 'OOMScoreAdjust=300']
        : ['IOSchedulingClass=best-effort', 'IOSchedulingPriority=4']),
      'UMask=0077',
      // not RestrictSUIDSGID: it takes openat2 away, without which bubblewrap 0.12 makes no sandbox
      ...(setuidBwrap
        ? []
        : ['NoNewPrivileges=yes', 'LockPersonality=yes', 'RestrictRealtime=yes', 'SystemCallArchitectures=native']),
      ...(namespaces && !setuidBwrap ? ['ProtectSystem=full'] : []),
      'StandardOutput=journal',
      'StandardError=journal',
      `SyslogIdentifier=nightshift-${role}`
    ],
    Install: ['WantedBy=default.target']
  })
}

function sections(all: Readonly<Record<string, readonly string[]>>): string {
  return Object.entries(all)
    .map(([name, lines]) => `[${name}]\n${lines.join('\n')}\n`)
    .join('\n')
}

/** Quotes a word for systemd.service(5), so that nothing in it is a specifier. */
function quoted(word: string): string {
  const escaped = word.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('%', '%%').replaceAll('\n', '\\n')
  return `"${escaped}"`
}

/** The words of the command that a unit runs. */
export function commandInUnit(text: string): readonly string[] {
  const line = /^ExecStart=(.*)$/m.exec(text)?.[1] ?? ''
  return [...line.matchAll(/"((?:[^"\\]|\\.)*)"/g)].map(([, word = '']) =>
    word
      .replace(/\\(.)/g, (_, character: string) => (character === 'n' ? '\n' : character))
      .replaceAll('%%', '%')
      .replaceAll('$$', '$')
  )
}

/** A launchd agent for macOS, which has no memory limit to set. */
export function launchdPlist({ role, command, env, stopSeconds }: ServiceSpec, log: string): string {
  const worker = role === 'worker'
  const variables = Object.entries(env).map(([name, value]) => `<key>${name}</key><string>${escaped(value)}</string>`)
  return `<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
  <key>Label</key><string>${launchdLabel(role)}</string>
  <key>ProgramArguments</key>
  <array>
${command.map(word => `    <string>${escaped(word)}</string>`).join('\n')}
  </array>
  <key>EnvironmentVariables</key><dict>${variables.join('')}</dict>
  <key>RunAtLoad</key><true/>
  <key>KeepAlive</key><dict><key>SuccessfulExit</key><false/></dict>
  <key>ThrottleInterval</key><integer>10</integer>
  <key>ExitTimeOut</key><integer>${stopSeconds}</integer>
  <key>ProcessType</key><string>${worker ? 'Background' : 'Standard'}</string>
  <key>Nice</key><integer>${worker ? 10 : 0}</integer>
  <key>LowPriorityIO</key><${worker ? 'true' : 'false'}/>
  <key>Umask</key><integer>63</integer>
  <key>SoftResourceLimits</key><dict><key>NumberOfFiles</key><integer>65536</integer></dict>
  <key>StandardOutPath</key><string>${escaped(log)}</string>
  <key>StandardErrorPath</key><string>${escaped(log)}</string>
</dict>
</plist>
`
}

function escaped(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;')
}

/** The words of the command that an agent runs. */
export function commandInPlist(text: string): readonly string[] {
  const words = /<array>([^]*?)<\/array>/.exec(text)?.[1] ?? ''
  return [...words.matchAll(/<string>([^<]*)<\/string>/g)].map(([, word = '']) =>
    word.replaceAll('&lt;', '<').replaceAll('&gt;', '>').replaceAll('&amp;', '&')
  )
}

export function launchdLabel(role: ServiceRole): string {
  return `net.nightshift.${role}`
}
