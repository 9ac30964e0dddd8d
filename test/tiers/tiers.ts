import { appendFileSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import type { Reporter } from 'vitest/node'

/** `nodes` runs several files at once. The container tests run one at a time, once for each engine. */
export const STAGES = ['nodes', 'none', 'docker', 'podman'] as const
export type Stage = (typeof STAGES)[number]

const ENGINE_FILES: Readonly<Record<Exclude<Stage, 'nodes'>, RegExp>> = {
  none: /\/(warm|hostile|crashes|held-end)[^/]*$/,
  docker: /./,
  podman: /\/(hardening|interpreters|mounts|crashes|first-thread|gpus|contract)[^/]*$/
}

const LONG_TIERS = ['slow', 'full', 'soak'] as const

export function tierOf(file: string): 'quick' | (typeof LONG_TIERS)[number] {
  return LONG_TIERS.find(tier => file.endsWith(`.${tier}.test.ts`)) ?? 'quick'
}

export function allFiles(): string[] {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.test.ts'))
    .map(name => `test/${name}`)
    .sort()
}

export function linesOf(file: string): string[] {
  return readFileSync(file, 'utf8').match(/^[^#\n].*/gm) ?? []
}

export function ciFiles(): string[] {
  return linesOf('test/tiers/ci.txt')
}

/** The files of the soak: its own, and those of other tiers that have larger sizes or fresh seeds under `SOAK`. */
export function soakFiles(): string[] {
  const grows = (file: string): boolean =>
    /^import .*(\bSOAK\b|\bSimulatedNetwork\b|saved-forms)/m.test(readFileSync(file, 'utf8'))
  return allFiles().filter(file => tierOf(file) === 'soak' || grows(file))
}

/** The slow and full files of a stage. The quick tier runs containers only without an engine, so engines get all. */
export function filesOf(stage: Stage): string[] {
  const tiers = stage === 'docker' || stage === 'podman' ? ['quick', 'slow', 'full'] : ['slow', 'full']
  const files = allFiles().filter(file => tiers.includes(tierOf(file)))
  const isOfContainers = (file: string): boolean => file.startsWith('test/containers/')
  return files.filter(file =>
    stage === 'nodes' ? !isOfContainers(file) : isOfContainers(file) && ENGINE_FILES[stage].test(file)
  )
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
