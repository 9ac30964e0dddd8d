// Copies the version of package.json to the Python package and the Helm chart. "npm version" runs it.
import { readFileSync, writeFileSync } from 'node:fs'

const { version } = JSON.parse(readFileSync('package.json', 'utf8'))
for (const file of ['python/pyproject.toml', 'deploy/helm/nightshift/Chart.yaml'])
  writeFileSync(
    file,
    readFileSync(file, 'utf8').replace(/(?<=^(version = "|version: |appVersion: ))[^"\n]+/gm, version)
  )
