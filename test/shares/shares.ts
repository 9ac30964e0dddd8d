// The slow and full tiers take hours, so they are divided into shares of about equal duration. CI runs one per commit.
import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'

export const SHARE_COUNT = 30
export const DURATIONS_FILE = 'test/shares/durations.tsv'

/** `nodes` runs several files at once. The container tests run one at a time, once for each engine. */
export const STAGES = ['nodes', 'none', 'docker', 'podman'] as const
export type Stage = (typeof STAGES)[number]

/** Stands for the Python package's slow and full tests. */
export const PYTHON = 'python'
/** The product's main promises, which are in every share. */
const ALWAYS = /\/(behaviour|lending|night)\.slow\.test\.ts$/
/** Files that are too long for one share. Their cases are dealt out to these shares. */
export const DIVIDED_FILES = {
  'test/e2e/apps/examples.full.test.ts': { first: 1, count: 18 },
  'test/e2e/crash.full.test.ts': { first: 19, count: 12 }
} as const
const ENGINE_FILES: Readonly<Record<Exclude<Stage, 'nodes'>, RegExp>> = {
  none: /\/(hardening|interpreters|mounts|gpus|warm|hostile|crashes)[^/]*$/,
  docker: /./,
  podman: /\/(hardening|interpreters|mounts|crashes|first-thread|gpus|contract)[^/]*$/
}
const HAS_LONGER_TESTS = /\b(SLOW|FULL)\b|NIGHTSHIFT_TEST_FULL/

/** Undefined for all shares. A commit's share goes by its hour, so that a prompt fix meets the test that failed. */
export function shareNumber(name = process.env['NIGHTSHIFT_TEST_SHARE'] ?? 'all'): number | undefined {
  if (name !== 'commit') return name === 'all' ? undefined : Number(name)
  const seconds = Number(execFileSync('git', ['log', '-1', '--format=%ct'], { encoding: 'utf8' }))
  return (Math.floor(seconds / 3600) % SHARE_COUNT) + 1
}

/** The cases of a divided file that a share runs. */
export function casesOfShare<T>(file: keyof typeof DIVIDED_FILES, cases: readonly T[], share = shareNumber()): T[] {
  const { first, count } = DIVIDED_FILES[file]
  return cases.filter((_, i) => share === undefined || first + (i % count) === share)
}

/** Seconds by `STAGE\tFILE`. */
export function readDurations(): Map<string, number> {
  const lines = readFileSync(DURATIONS_FILE, 'utf8').matchAll(/^(.+)\t(\d+)$/gm)
  return new Map([...lines].map(([, key = '', seconds]) => [key, Number(seconds)]))
}

/** Every file of a stage that has a test which `scripts/test` leaves out. */
export function filesOf(stage: Stage): string[] {
  const all = readdirSync('test', { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.test.ts'))
    .map(name => `test/${name}`)
    .sort()
  const isOfContainers = (file: string): boolean => file.startsWith('test/containers/')
  if (stage !== 'nodes') return all.filter(file => isOfContainers(file) && ENGINE_FILES[stage].test(file))
  const isLonger = (file: string): boolean =>
    /\.(slow|full)\.test\.ts$/.test(file) || HAS_LONGER_TESTS.test(readFileSync(file, 'utf8'))
  return [...all.filter(file => !isOfContainers(file) && isLonger(file)), PYTHON]
}

/** For a file without a recorded duration. */
function estimatedSeconds(file: string): number {
  if (file === PYTHON) return 1200
  return (file.includes('.full.') ? 120 : 40) * (file.startsWith('test/e2e/') ? 3 : 1)
}

/** The files of each share. The longest file goes first, each to the share that is shortest so far. */
export function sharesOf(stage: Stage): string[][] {
  const durations = readDurations()
  const secondsOf = (file: string): number => durations.get(`${stage}\t${file}`) ?? estimatedSeconds(file)
  const files = filesOf(stage).sort((a, b) => secondsOf(b) - secondsOf(a))
  const always = files.filter(file => ALWAYS.test(file))
  const shares = Array.from({ length: SHARE_COUNT }, () => ({ files: [...always], seconds: 0 }))
  for (const [file, { first, count }] of stage === 'nodes' ? Object.entries(DIVIDED_FILES) : []) {
    for (const share of shares.slice(first - 1, first - 1 + count)) {
      share.files.push(file)
      share.seconds += secondsOf(file) / count
    }
  }
  for (const file of files.filter(name => !always.includes(name) && !(name in DIVIDED_FILES))) {
    const shortest = shares.reduce((best, share) => (share.seconds < best.seconds ? share : best))
    shortest.files.push(file)
    shortest.seconds += secondsOf(file)
  }
  return shares.map(share => share.files)
}
