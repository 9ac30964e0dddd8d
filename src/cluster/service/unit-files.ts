export const ROLES = ['coordinator', 'worker'] as const
export type ServiceRole = (typeof ROLES)[number]

/** What a service runs, and within which limits. */
export interface ServiceSpec {
  readonly role: ServiceRole
  /** program and arguments, with absolute paths */
  readonly command: readonly string[]
  /** a service does not inherit the installing shell's environment */
  readonly env: Readonly<Record<string, string>>
  /** memory limit of the node and its sandboxes in systemd syntax, e.g. `90%` or `8G` */
  readonly memoryMax: string
  readonly stopSeconds: number
  /** the only machine that may start it, where several read the same home directory */
  readonly host?: string
  /** the node starts none of its owner's commands, which would inherit the unit's restrictions */
  readonly onlyLends: boolean
  /** systemd may put the node into a user namespace, and bubblewrap still works there */
  readonly namespaces: boolean
  /** the node calls a set-uid program, so the service must be allowed new privileges */
  readonly needsSetuid: boolean
  /** systemd version; 0 if absent */
  readonly systemd: number
}

/** First systemd version with restart backoff. */
const RESTART_STEPS = 254

/**
 * Renders a systemd unit. Runners share the node's cgroup and its memory limit. Containers and host programs may run
 * in other cgroups, bounded only by what the node offers. Keys and tokens stay in the data directory.
 */
export function systemdUnit({
  role,
  command,
  env,
  host,
  memoryMax,
  stopSeconds,
  systemd,
  ...sandboxing
}: ServiceSpec): string {
  const worker = role === 'worker'
  return sections({
    Unit: [
      `Description=Nightshift ${role}${worker ? ': lends this machine to batch work' : ''}`,
      ...(host === undefined ? [] : [`ConditionHost=${host}`]),
      // Never stop restarting: a full disk or network outage may last all night.
      'StartLimitIntervalSec=0'
    ],
    Service: [
      'Type=exec',
      // Only ExecStart expands "$".
      `ExecStart=${command.map(quoted).join(' ').replaceAll('$', '$$$$')}`,
      ...Object.entries(env).map(([name, value]) => `Environment=${quoted(`${name}=${value}`)}`),
      'Restart=on-failure',
      ...(systemd >= RESTART_STEPS ? ['RestartSec=5', 'RestartSteps=6', 'RestartMaxDelaySec=300'] : ['RestartSec=30']),
      // Restarting cannot fix a usage error.
      'RestartPreventExitStatus=2',
      // The node stops its own sandboxes after delivering their results.
      'KillMode=mixed',
      `TimeoutStopSec=${stopSeconds}`,
      // An OOM-killed app must not stop the node.
      'OOMPolicy=continue',
      `MemoryMax=${memoryMax}`,
      ...(worker
        ? ['Nice=10', 'CPUWeight=20', 'IOSchedulingClass=best-effort', 'IOSchedulingPriority=7', 'OOMScoreAdjust=300']
        : ['IOSchedulingClass=best-effort', 'IOSchedulingPriority=4']),
      'UMask=0077',
      ...restrictions(sandboxing),
      'StandardOutput=journal',
      'StandardError=journal',
      `SyslogIdentifier=nightshift-${role}`
    ],
    Install: ['WantedBy=default.target']
  })
}

function restrictions({
  onlyLends,
  namespaces,
  needsSetuid
}: Pick<ServiceSpec, 'onlyLends' | 'namespaces' | 'needsSetuid'>): readonly string[] {
  // The hard limits of a login session. systemd lowers them to what it may grant.
  if (!onlyLends) return ['TasksMax=infinity', 'LimitNOFILE=524288', 'LimitCORE=1:infinity']
  return [
    'TasksMax=8192',
    'LimitNOFILE=65536',
    // Too small for a core dump. With 0, the node could not set its apps' limit to `CORE_LIMIT_BYTES`.
    'LimitCORE=1',
    // No RestrictSUIDSGID: it blocks openat2, which bubblewrap 0.12 needs.
    ...(needsSetuid
      ? []
      : ['NoNewPrivileges=yes', 'LockPersonality=yes', 'RestrictRealtime=yes', 'SystemCallArchitectures=native']),
    ...(namespaces && !needsSetuid ? ['ProtectSystem=full'] : [])
  ]
}

/** Whether a unit has the restrictions of a node that only lends. */
export function isHardenedUnit(text: string): boolean {
  return /^NoNewPrivileges=yes$/m.test(text)
}

function sections(all: Readonly<Record<string, readonly string[]>>): string {
  return Object.entries(all)
    .map(([name, lines]) => `[${name}]\n${lines.join('\n')}\n`)
    .join('\n')
}

/** Quotes an argument for systemd.service(5), escaping specifiers. */
function quoted(word: string): string {
  const escaped = word.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('%', '%%').replaceAll('\n', '\\n')
  return `"${escaped}"`
}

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

/** Parses an agent's ProgramArguments. */
export function commandInPlist(text: string): readonly string[] {
  const words = /<array>([^]*?)<\/array>/.exec(text)?.[1] ?? ''
  return [...words.matchAll(/<string>([^<]*)<\/string>/g)].map(([, word = '']) =>
    word.replaceAll('&lt;', '<').replaceAll('&gt;', '>').replaceAll('&amp;', '&')
  )
}

export function launchdLabel(role: ServiceRole): string {
  return `net.nightshift.${role}`
}
