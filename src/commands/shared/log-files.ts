import type { Variables } from '../../model/task.ts'

// The logs of a workflow's step are committed even if it is killed. A variable names them.

const VARIABLE = 'NIGHTSHIFT_LOG_FILES'

/** @param paths real, absolute paths */
export const logVariables = (paths: readonly string[]): Record<string, string> =>
  paths.length === 0 ? {} : { [VARIABLE]: paths.join('\n') }

export const isLogFile = (env: Variables, path: string): boolean => env[VARIABLE]?.split('\n').includes(path) === true
