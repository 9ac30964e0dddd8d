import type { InputFile, Task, Variables } from '../model/task.ts'
import { ASSETS_DIR } from '../model/asset.ts'

/** The bundle's path in the sandbox, and the working directory. */
export const APP_DIR = '/app'

export const CHECKPOINT_DIR = '/checkpoint'
export const USER_CACHE_DIR = '/cache/user'
export const SHARED_CACHE_DIR = '/cache/shared'

/** Sandbox directories by environment variable. */
const SANDBOX_DIRS = {
  SOURCE_DIR: '/source',
  CHUNKS_DIR: '/chunks',
  TASK_DIR: '/task',
  TASK_RESULTS_DIR: '/results',
  OUTPUT_DIR: '/output'
} as const

interface TaskLayout {
  readonly inputDir: string
  readonly outputDir: string
  readonly extraDirs: readonly ExtraDir[]
  readonly env: Readonly<Record<string, string>>
}

/** Additional read-only files for a task. */
interface ExtraDir {
  /** environment variable name */
  readonly name: string
  /** directory in the sandbox */
  readonly target: string
  /** the variable's value: the directory, or its only file */
  readonly value: string
  readonly files: readonly InputFile[]
}

/** @param imageEnv the variables of a container's image, which the layout leaves to it */
export function taskLayout(task: Task, imageEnv?: Variables): TaskLayout {
  const inputDir = SANDBOX_DIRS[task.input.directory]
  const outputDir = SANDBOX_DIRS[task.output]
  const extraDirs = extraDirsOf(task)
  const threads = task.container === undefined ? ONE_THREAD : threadCounts(task.container.cores)
  // each property added after a leading spread can create a hidden class that is never reused
  const env: Record<string, string> = { HOME: '/tmp', ...REPRODUCIBLE_ENV, ...threads }
  if (imageEnv !== undefined) for (const name of Object.keys(env)) if (isSetBy(imageEnv, name)) delete env[name]
  Object.assign(env, task.env)
  env[task.input.directory] = inputDir
  env[task.output] = outputDir
  if (task.checkpointDir !== undefined || task.checkpointMemory !== undefined) env['CHECKPOINT_DIR'] = CHECKPOINT_DIR
  if (task.assets !== undefined) env['ASSETS_DIR'] = ASSETS_DIR
  for (const { name, value } of extraDirs) env[name] = value
  return { inputDir, outputDir, extraDirs, env }
}

/** An image is the same on every machine, so its variables take the place of the defaults. */
function isSetBy(imageEnv: Variables, name: string): boolean {
  // it would override all of these
  if (name === 'LC_ALL') return Object.keys(imageEnv).some(other => other === 'LANG' || other.startsWith('LC_'))
  return imageEnv[name] !== undefined && !(name === 'PYTHONHASHSEED' && imageEnv[name] === 'random')
}

/** Bytes of all files that a task is given. */
export function inputBytes(task: Task): number {
  let bytes = 0
  for (const file of task.bundle) bytes += file.size
  for (const file of task.input.files) bytes += file.size
  for (const { files } of extraDirsOf(task)) for (const file of files) bytes += file.size
  return bytes
}

function extraDirsOf({ extraFiles, extraInputs }: Task): readonly ExtraDir[] {
  return [
    ...Object.entries(extraFiles ?? {}).map(([name, file]) => ({
      name,
      target: `/extra/${name}`,
      value: `/extra/${name}/${file.path}`,
      files: [file]
    })),
    ...Object.entries(extraInputs ?? {}).map(([name, files]) => ({
      name,
      target: `/extra/${name}`,
      value: `/extra/${name}`,
      files
    }))
  ]
}

/** Identical on every machine, for reproducible results. */
const REPRODUCIBLE_ENV = {
  HOSTNAME: 'nightshift',
  LANG: 'C.UTF-8',
  LC_ALL: 'C.UTF-8',
  PYTHONHASHSEED: '0',
  // 1980-01-01, the earliest ZIP timestamp
  SOURCE_DATE_EPOCH: '315532800',
  TZ: 'UTC'
} as const

/** Thread count variables of numeric libraries. Floating-point sums depend on the count. */
const THREAD_VARIABLES = [
  'OMP_NUM_THREADS',
  'OPENBLAS_NUM_THREADS',
  'MKL_NUM_THREADS',
  'BLIS_NUM_THREADS',
  'VECLIB_MAXIMUM_THREADS',
  'NUMEXPR_NUM_THREADS',
  'JULIA_NUM_THREADS',
  'RAYON_NUM_THREADS',
  'GOMAXPROCS',
  'PYTHON_CPU_COUNT'
] as const

/** One thread for each core that the app asked for, however many the machine has. */
export function threadCounts(cores = 1): Record<string, string> {
  const threads = String(Math.max(1, Math.floor(cores)))
  return Object.fromEntries(THREAD_VARIABLES.map(name => [name, threads]))
}

const ONE_THREAD = threadCounts()
