// Generates the message types. protons writes namespaces and enums, which `node` cannot strip, so they are compiled.
import { execFileSync } from 'node:child_process'
import { mkdirSync, rmSync } from 'node:fs'

const OUT = 'src/protocol/generated'
const NAMES = ['control', 'blob']
const sources = NAMES.map(name => `${OUT}/${name}.ts`)
const run = (...args) => execFileSync(process.execPath, args, { stdio: 'inherit' })

mkdirSync(OUT, { recursive: true })
run('node_modules/.bin/protons', '--output', OUT, ...NAMES.map(name => `src/protocol/${name}.proto`))
const options = ['--ignoreConfig', '--noCheck', '--declaration', '--target', 'esnext', '--module', 'nodenext']
run('node_modules/typescript-native/bin/tsc', ...options, ...sources)
for (const file of sources) rmSync(file)
