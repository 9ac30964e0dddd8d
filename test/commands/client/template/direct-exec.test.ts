import { expect, it } from 'vitest'
import { SHELL } from '../../../../src/commands/client/types.ts'
import { directExec } from '../../../../src/commands/client/template/direct-exec.ts'

const argvOf = directExec({ PATH: '/usr/bin:/bin', 'BASH_FUNC_sort%%': '() { :; }' })

it('skips the shell for a program with plain arguments', () => {
  expect(argvOf([SHELL, '-c', 'wc -l in/a.txt'])).toEqual(['wc', '-l', 'in/a.txt'])
})

it.each(['sort a', 'echo --help', 'exit 1', 'A=1 wc', 'wc *', 'wc ~/a', 'wc a\nwc b', "wc 'a b'"])(
  'keeps it for %j',
  line => {
    expect(argvOf([SHELL, '-c', line])).toEqual([SHELL, '-c', line])
  }
)
