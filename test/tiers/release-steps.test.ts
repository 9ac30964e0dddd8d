import { execFileSync } from 'node:child_process'
import { resolve } from 'node:path'
import { expect, it } from 'vitest'
import { folder } from '../support/folder.ts'

it.for([
  ['README.md', ''],
  ['test/a.test.ts', 'test/a.test.ts\n'],
  ['src/core.ts', 'test/a.test.ts\ntest/b.test.ts\n']
])('runs only what covers %s again, after that has changed', async ([changed, expected]) => {
  const cwd = await folder({ 'README.md': '', 'src/core.ts': '', 'test/a.test.ts': '', 'test/b.test.ts': '' })
  const script = `set -euo pipefail
    git init -q; state=.git/state; mkdir $state; touch $state/passed
    . "$0"
    commit() { git add .; git -c user.name=a -c user.email=a@example.org commit -qm change; }
    tests() {
      for file in test/*; do
        grep -qs $file $NIGHTSHIFT_TEST_PROGRESS || { echo "nodes $file" >>$NIGHTSHIFT_TEST_PROGRESS; echo $file >>$state/ran; }
      done
    }
    release() { : >$state/ran; covers tier src test; step tier tests >/dev/null; }
    commit; release
    echo 1 >${changed}; commit; release
    cat $state/ran`
  expect(execFileSync('bash', ['-c', script, resolve('scripts/lib/release-steps')], { cwd }).toString()).toBe(expected)
})
