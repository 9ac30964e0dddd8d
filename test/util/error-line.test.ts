import { expect, it } from 'vitest'
import { errorLine } from '../../src/util/error-line.ts'

it.each([
  [
    "Error: Cannot find module 'left-pad'",
    "node:internal/modules/cjs/loader:1210\n  throw err;\n  ^\n\n%\nRequire stack:\n- /home/a/x.js\n    at f (node:internal:1) {\n  code: 'MODULE_NOT_FOUND'\n}\n\nNode.js v20.20.2\n"
  ],
  ["Error in library(vegan) : there is no package called 'vegan'", '%\nCalls: source -> library\nExecution halted\n'],
  [
    'fatal: Could not read from remote repository.',
    'Host key verification failed.\n%\n\nPlease make sure you have the correct access rights\nand the repository exists.\n'
  ],
  ["KeyError: 'a'", 'Traceback (most recent call last):\n  File "a.py", line 1\n    raise Error\n%\n'],
  ['a.c:1:1: error: unknown type', '%\n    1 | x\ncompilation terminated.\nmake: *** [Makefile:2: a] Error 1\n'],
  ['usage: tool FILE', 'starting\n%\n'],
  ['', '']
])('finds %j', (line, stderr) => {
  expect(errorLine(stderr.replace('%', line))).toBe(line)
})

it('joins a message that continues on the next line', () => {
  expect(errorLine('Error in file(a) : \n  cannot open it\nExecution halted\n')).toBe(
    'Error in file(a) : cannot open it'
  )
})
