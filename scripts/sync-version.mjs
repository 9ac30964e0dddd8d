// Copies the version of package.json to the Python package and the Helm chart, and the protocol version to the Python
// package. "npm version" runs it.
import { readFileSync, writeFileSync } from 'node:fs'
import { PROTOCOL_VERSION } from '../src/model/versions.ts'

const { version } = JSON.parse(readFileSync('package.json', 'utf8'))
for (const file of ['python/pyproject.toml', 'deploy/helm/nightshift/Chart.yaml'])
  writeFileSync(
    file,
    readFileSync(file, 'utf8').replace(/(?<=^(version = "|version: |appVersion: ))[^"\n]+/gm, version)
  )

const module = 'python/src/nightshift/_versions.py'
writeFileSync(module, readFileSync(module, 'utf8').replace(/(?<=^PROTOCOL_VERSION = )\d+/m, String(PROTOCOL_VERSION)))
