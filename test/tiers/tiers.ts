import { appendFileSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import type { Reporter } from 'vitest/node'

/** `nodes` runs several files at once. The container tests run one at a time, once for each engine. */
export const STAGES = ['nodes', 'none', 'docker', 'podman'] as const
export type Stage = (typeof STAGES)[number]

const ENGINE_FILES: Readonly<Record<Exclude<Stage, 'nodes'>, RegExp>> = {
  none: /\/(hardening|interpreters|mounts|gpus|warm|hostile|crashes)[^/]*$/,
  docker: /./,
  podman: /\/(hardening|interpreters|mounts|crashes|first-thread|gpus|contract)[^/]*$/
}
const HAS_LONGER_TESTS = /\b(SLOW|FULL)\b|NIGHTSHIFT_TEST_FULL/
/** `barriers` also checks the dark theme in the full tier. */
const DEPENDS_ON_TIER = /\b(FULL|NIGHTSHIFT_TEST_FULL|TEST_SEED|NIGHTSHIFT_SEED|barriers)\b/

function linesOf(file: string): string[] {
  return readFileSync(file, 'utf8').match(/^[^#\n].*/gm) ?? []
}

export function ciFiles(): string[] {
  return linesOf('test/tiers/ci.txt')
}

/** Every file of a stage that has a test which the quick tier leaves out. */
export function filesOf(stage: Stage): string[] {
  const all = readdirSync('test', { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.test.ts'))
    .map(name => `test/${name}`)
    .sort()
  const isOfContainers = (file: string): boolean => file.startsWith('test/containers/')
  if (stage !== 'nodes') return all.filter(file => isOfContainers(file) && ENGINE_FILES[stage].test(file))
  const isLonger = (file: string): boolean =>
    /\.(slow|full)\.test\.ts$/.test(file) || HAS_LONGER_TESTS.test(readFileSync(file, 'utf8'))
  return all.filter(file => !isOfContainers(file) && isLonger(file))
}

/** True if the full tier would only repeat what CI runs of this file. */
export function isCoveredByCi(file: string): boolean {
  return ciFiles().includes(file) && !DEPENDS_ON_TIER.test(readFileSync(file, 'utf8'))
}

/** The files that `progressReporter` has recorded. */
export function passedFiles(stage: string, progressFile: string): string[] {
  const lines = existsSync(progressFile) ? linesOf(progressFile) : []
  return lines.filter(line => line.startsWith(`${stage} `)).map(line => line.slice(stage.length + 1))
}

export function remainingFiles(stage: Stage, progressFile = ''): string[] {
  const passed = passedFiles(stage, progressFile)
  return filesOf(stage).filter(file => !passed.includes(file))
}

/** Records each file as it passes, so that an interrupted run can be continued. */
export function progressReporter(stage: string, progressFile: string): Reporter {
  const passed = new Set<string>()
  let isCancelled = false
  return {
    // the remaining tests of a cancelled file are skipped, which would count as passing
    onInit: vitest => void vitest.onCancel(() => void (isCancelled = true)),
    onTestModuleEnd(file): void {
      if (file.state() !== 'passed' || isCancelled) return
      const line = `${stage} ${file.relativeModuleId}`
      passed.add(line)
      appendFileSync(progressFile, `${line}\n`)
    },
    // an unhandled error fails no file, so the file that caused it must lose its record
    onTestRunEnd(_files, errors): void {
      if (errors.length === 0 || passed.size === 0) return
      const paths = errors.map(error => error['VITEST_TEST_PATH'])
      const isSuspect = (line: string): boolean =>
        passed.has(line) && paths.some(path => typeof path !== 'string' || path.endsWith(line.slice(stage.length + 1)))
      writeFileSync(
        progressFile,
        linesOf(progressFile)
          .filter(line => !isSuspect(line))
          .map(line => `${line}\n`)
          .join('')
      )
    }
  }
}
