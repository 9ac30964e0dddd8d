import { execFile } from 'node:child_process'
import { promisify } from 'node:util'

/** Runs a program without a shell, and collects its output. Rejects unless it exits with code 0. */
export const runFile = promisify(execFile)
