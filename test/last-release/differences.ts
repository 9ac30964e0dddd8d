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

export const DIFFERENCES: readonly Difference[] = []
