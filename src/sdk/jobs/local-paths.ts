// Where the app and the input of recent jobs are on this machine, so that commands can name them later. The coordinator
// must not keep this: it could then have a client upload any file.
import { existsSync, mkdirSync, readdirSync, readFileSync, unlinkSync, statSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { JOB_ID_PATTERN } from '../../model/ids.ts'
import { orUndefined } from '../../util/fallible.ts'
import { dataRoot } from '../../util/paths.ts'
import { quoted } from '../../model/shell-word.ts'

interface LocalPaths {
  readonly app?: string | undefined
  readonly input?: string | undefined
  /** the input was sent with its hidden files */
  readonly hidden?: boolean | undefined
}

const MAX_JOBS = 500

const directory = (): string => join(dataRoot(), 'submitted')

/** Best effort: with a read-only or full home directory, remedies keep their placeholders. */
export function rememberPaths(id: string, { app, input, hidden }: LocalPaths): void {
  const dir = directory()
  orUndefined(() => {
    mkdirSync(dir, { recursive: true, mode: 0o700 })
    writeFileSync(join(dir, id), JSON.stringify({ app: lasting(app), input: lasting(input), hidden }), { mode: 0o600 })
    const files = readdirSync(dir).map(name => join(dir, name))
    if (files.length < 2 * MAX_JOBS) return
    const byAge = files.map(file => ({ file, at: statSync(file).mtimeMs })).sort((a, b) => b.at - a.at)
    for (const { file } of byAge.slice(MAX_JOBS)) unlinkSync(file)
  })
}

/** Undefined for addresses and streams, which cannot be read again. */
function lasting(path: string | undefined): string | undefined {
  if (path === undefined || path === '-' || /^\/(dev\/(fd|std)|proc\/)/.test(path) || !existsSync(path))
    return undefined
  return statSync(path).isFIFO() ? undefined : resolve(path)
}

export function localPathsOf(id: string): LocalPaths {
  if (!JOB_ID_PATTERN.test(id)) return {}
  return orUndefined(() => JSON.parse(readFileSync(join(directory(), id), 'utf8')) as LocalPaths) ?? {}
}

/** Fills in the placeholders DIR and INPUT of a remedy, where their paths are known. */
export function withLocalPaths(id: string, remedy: string, appDir?: string): string {
  const { app, input } = localPathsOf(id)
  return remedy.replaceAll(/(?<=app test |--app )DIR\b|(?<=--input )INPUT\b/g, placeholder =>
    quoted((placeholder === 'DIR' ? (appDir ?? app) : input) ?? placeholder)
  )
}
