// What may differ from the last release. Each entry quotes the line of CHANGELOG.md that gives its upgrade step.

interface Difference {
  /** words from that line */
  readonly changelog: string
  /** matches the lines of `missingFrom` that it permits */
  readonly surface?: RegExp
  readonly scripts?: readonly ScriptChange[]
}

interface ScriptChange {
  /** its heading in manual.sh */
  readonly name: string
  /** the upgrade step as replacements in its text, after which it prints what it did with the release */
  readonly upgrade?: readonly (readonly [string, string])[]
  /** otherwise, replacements in what it printed */
  readonly prints?: readonly (readonly [string, string])[]
}

export const DIFFERENCES: readonly Difference[] = [
  {
    changelog: 'A new container app is `bitwise`',
    scripts: [{ name: 'the scaffolds declare how their results are compared', prints: [['"fuzzy"', '"bitwise"']] }]
  },
  {
    changelog: 'A failed command runs once',
    scripts: [
      {
        name: 'a failed command runs twice, and fails the job',
        upgrade: [['map --joblog', 'map --retries 2 --joblog']]
      }
    ]
  },
  {
    changelog: '`spec.tries` replaces `maxOutsideRuns`',
    surface: /^coordinator POST \/v1\/computing\/commands.*(body\.(maxOutsideRuns|resourceLimits)|rerun\.replaces\?)/
  },
  {
    changelog: 'The bank and netting are gone',
    surface:
      /DOUBLE_USE|\.belongsTo|wallet peers: \.(accused|doubleUses|nettings|workers\[\]\.(netted|open|redeemed)):|\.coordinators\[\]\.(netted:|receipt\.)/
  },
  {
    changelog: 'The routes directly below `/v1` are gone',
    surface: /^worker \w+ \/v1\/(auctions|peers|reachability|status|wallet\/peers)$|wallet\/transactions: \.entries/
  },
  {
    changelog: 'JSON fields have one name',
    surface:
      /\.(trustedRuns|backtracked|accountsRoot|books|doubts|conduct|equivocated)\b|\.coordinators\[\]\.refusal|explain JOB: \.account\.|describe WORKER: \.node\.|status --data coordinator: \.state:/
  },
  { changelog: '`image import` checks for `--name` at once', surface: /^nightshift image import: --name\?$/ },
  { changelog: 'no `apiHost` and no quarantine', surface: /QUARANTINED$|^startCoordinator: \(2\)/ }
]
