import { execFileSync, spawnSync } from 'node:child_process'
import { describe, expect, it } from 'vitest'
import {
  type Arguments,
  commandText,
  completed,
  fill,
  type Value
} from '../../../../src/commands/client/template/replacement.ts'
import { quoted } from '../../../../src/model/shell-word.ts'

const file = (path: string): Value => ({
  text: path,
  file: { path, hostPath: path, size: 1, modifiedMs: 1, isExecutable: false }
})
const args = (...values: (Value | string)[]): Arguments => ({
  seq: 7,
  values: values.map(value => (typeof value === 'string' ? { text: value } : value))
})
const filled = (words: readonly string[], given: Arguments, mark?: string): readonly string[] =>
  fill({ words, ...(mark === undefined ? {} : { mark }) }, given)

describe('replacement strings', () => {
  it.each([
    ['{}', 'a/b.tar.gz'],
    ['{.}', 'a/b.tar'],
    ['{..}', 'a/b'],
    ['{/}', 'b.tar.gz'],
    ['{//}', 'a'],
    ['{/.}', 'b.tar'],
    ['{/..}', 'b'],
    ['{#}', '7'],
    ['{1/.}.webp', 'b.tar.webp'],
    ['{-1}', 'a/b.tar.gz'],
    ['{print $1}', '{print $1}'],
    ['a{3}', 'a{3}'],
    ['{"x": {}}', '{"x": a/b.tar.gz}']
  ])('%s is %s', (word, expected) => {
    expect(filled(['x', word], args(file('a/b.tar.gz')))).toEqual(['x', expected])
  })

  it('take columns by name', () => {
    const row = { ...args('Ada', 'a/x.jpg'), names: ['first name', 'picture'] }
    expect(filled(['x', '{first name}', '{picture/.}', '{other}'], row)).toEqual(['x', 'Ada', 'x', '{other}'])
  })

  it('do not let untrusted column names capture variables or code', () => {
    const row = { ...args('(evil)', 'evil', '5'), names: ['HOME', 'print $1', 'Größe (m)'] }
    for (const word of ['"${HOME}"', '"${1}"', '"\\\\${HOME}"', '{print $1}']) {
      expect(filled(['x', word], row)).toEqual(['x', word])
      expect(filled([word], row)[2]).toBe(word)
    }
    expect(filled(['echo {Größe (m)} "\\${3}"'], row)[2]).toBe('echo 5 "\\$5"')
  })

  it('are replaced after a "$" unless they name a variable', () => {
    expect(filled(["awk '{print ${}}' a"], args('2'))[2]).toBe("awk '{print $2}' a")
  })

  it('reject an ambiguous column name', () => {
    const row = { ...args('evil', 'gzip'), names: ['tool', 'tool'] }
    expect(() => filled(['{tool}', 'a'], row)).toThrow('several values are named tool')
    expect(filled(['{2}', 'a'], row)).toEqual(['gzip', 'a'])
  })

  it('expand to separate arguments alone, and are joined inside an argument', () => {
    expect(filled(['x', '{}', '-{}-'], args('a b', 'c'))).toEqual(['x', 'a b', 'c', '-a b c-'])
  })

  it('prevent option injection by file names, and leave plain values unchanged', () => {
    expect(filled(['x', '{}', '{.}.png', '--in={}'], args(file('-rf.jpg')))).toEqual([
      'x',
      './-rf.jpg',
      './-rf.png',
      '--in=-rf.jpg'
    ])
    expect(filled(['x', '{}'], args('-1'))).toEqual(['x', '-1'])
  })

  it('support a custom placeholder', () => {
    expect(filled(['x', ',,.txt', '{}'], args('a'), ',,')).toEqual(['x', 'a.txt', '{}'])
  })

  it('are added where the command has none', () => {
    expect(completed({ words: ['gzip', '-9'] }, args('a')).words).toEqual(['gzip', '-9', '{}'])
    expect(completed({ words: ['wc -c | cat'] }, args('a')).words).toEqual(['wc -c | cat {}'])
    expect(completed({ words: ['x', '{#}'] }, args('a')).words).toEqual(['x', '{#}'])
  })
})

const HOSTILE_VALUES = [
  "it's",
  'a b',
  'two\nlines',
  '$(id)',
  '`id`',
  '"q"',
  '\\',
  '*',
  'über 🌙',
  '',
  "'",
  ';ls',
  '-n',
  '%s',
  '~'
]

it('quoted values round-trip through a shell', () => {
  for (const hard of HOSTILE_VALUES) {
    const [, , line = ''] = filled(["printf '%s\\0' {} x{}"], args(hard))
    expect(execFileSync('sh', ['-c', line], { encoding: 'utf8' }).split('\0')).toEqual([hard, `x${hard}`, ''])
  }
})

it.each([
  `'{}' "{}" 'x'"{}"`,
  '"$(printf %s {})" "$(printf %s "{}")" "x$(printf %s \'{}\')"',
  '"`printf %s {}`" "`printf %s \'{}\'`" x"`printf %s "{}"`"',
  `"$(# it's\nprintf %s "{}")" {} "x"\\\n{} # don't`
])('preserves values inside shell quotes: %s', words => {
  for (const hard of HOSTILE_VALUES) {
    const [, , line = ''] = filled([`printf '%s\\0' ${words}`], args(hard))
    const printed = execFileSync('bash', ['-c', line], { encoding: 'utf8' }).split('\0')
    expect(printed).toEqual([hard, hard, `x${hard}`, ''])
  }
})

it.each([
  'cat <<E\n{}\n"{}"\n\'{}\'\nE',
  `# it's {}\nprintf %s "{}"`,
  "cat <<E\n{}, it's you\nE\nprintf %s {}",
  "printf %s $'it\\'s' {}",
  'printf %s "$(case a in a) printf %s {};; esac)" {}',
  'printf %s "$(echo case a in b)" {}',
  "cat <<E-1\nit's\nE-1\nprintf %s {}",
  "cat <<E\nit's $(basename {})\nE",
  'cat <<E >&1\n# Report of `basename {}`\nE',
  'cat <<E\n# C:\\{}\nE',
  'printf %s No\\ #{}',
  'printf x # {}',
  'printf %s \\{}',
  'printf %s "C:\\{}"',
  "cat <<E\n# {}\n'${}'\nE",
  'cat <<E\n# ${}\nE',
  'printf %s `echo a # b` {}',
  'X=a.b; printf %s "${X%.*}" {}',
  "cat <<E\ncout << x\nE\nprintf %s 'a << b' {}",
  "grep -c '^$' /dev/null; printf %s {}",
  'grep -c "\\$(" {}',
  'printf %s "$$(" {}',
  'printf %s "$(if case a in a) :;; esac; then printf %s {}; fi)"',
  'printf %s "x 2>&1" >&2 {}',
  'printf %s ${}',
  'printf %s "${}"',
  'X=a; echo "${X#{}}"',
  'X=a; echo "${X/a/{}}"',
  `echo "\${X:-"it's"}" {}`,
  'echo ${X:-a #b} {}',
  "echo $'a\\'{}'",
  "cat <<A; cat <<E\nx\nA\nit's\nE\necho {}",
  "cat <<'E F'\nit's\nE F\necho {}",
  "echo '<<E\n'\nE\n{}",
  "(true)# it's\necho {}",
  'echo a\\\n#{}',
  'echo a\u00a0#{}',
  '[[ a =~ (a|#) ]]; echo {}',
  'echo `echo \\\\" {}`',
  'echo `echo "\\$(echo {})"`',
  'echo "$\\\n(echo {})"',
  "cat <<E\n\tE\nit's\nE\necho {}"
])('prevents shell injection in an unusual quoting context: %s', words => {
  const run = 'printf RU >&3; printf N >&3'
  for (const hard of [
    `$(${run})`,
    `(${run})`,
    `<(${run})`,
    `\`${run}\``,
    `a; ${run} #`,
    `'; ${run}; '`,
    `"; ${run}; "`,
    `\\'; ${run}; '`,
    `x\nE\n${run}\n`
  ]) {
    const [, , line = ''] = filled([words], args(hard))
    const { output } = spawnSync('bash', ['-c', line], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe', 'pipe'] })
    expect(output[3], hard).toBe('')
  }
})

it('passes metacharacters through a variable if the line contains quotes', () => {
  expect(filled(['wc {} | sort'], args('a (1)'))[2]).toBe("wc 'a (1)' | sort")
  expect(filled(['grep "x" {}'], args('für dich'))[2]).toBe(`grep "x" 'für dich'`)
  expect(filled(['grep "x" {}'], args('a (1)'))[2]).toBe(`export MAP_1='a (1)'; grep "x" "\${MAP_1}"`)
})

it.each([
  'X=; printf %s "${X:-{}}"',
  "printf %s $'{}'",
  'sh <<E\nprintf %s {}\nE',
  'sh <<E\nprintf %s "{}"\nE',
  "sh <<'E'\nprintf %s {}\nE"
])('preserves values in %s', words => {
  for (const hard of HOSTILE_VALUES)
    expect(execFileSync('bash', ['-c', filled([words], args(hard))[2] ?? ''], { encoding: 'utf8' })).toBe(hard)
})

it.each(['echo >& {}.log', 'echo >&"my logs/{}"'])('rejects a value that bash would expand twice: %s', words => {
  expect(() => filled([words], args('$(id)'))).toThrow('could run the value')
  expect(filled([words], args('a b'))[2]).toContain('a b')
  expect(filled([words.replace('>&', '&>')], args('$(id)'))[2]).toContain('(id)')
})

it.each(['echo $(( (1) + {} ))', 'echo "$(("{}"))"', '(( {} ))', 'echo $[{}]', 'echo ${X:{}}', 'echo "x"; X[{}]=1'])(
  'rejects injection into an arithmetic context: %s',
  words => {
    expect(() => filled([words], args('a[$(id)]'))).toThrow('could run the value')
    expect(filled([words], args('-2'))[2]).toContain('-2')
    expect(filled(['echo $(( $(wc -l < {}) + (1) )) {}'], args('a (1)'))[2]).toContain('MAP_2')
  }
)

it.each(['echo $[X[0]+{}]', 'echo ${X:${Y}+{}}', 'echo ${X[${Y[0]}+{}]}', 'X[1+{}]=1', 'X[Y[0]+{}]=1'])(
  'rejects arithmetic injection within nested brackets: %s',
  words => {
    expect(() => filled([words], args('a[$(id)]'))).toThrow('could run the value')
    expect(filled([words], args('2'))[2]).toContain('+2')
  }
)

it.each(['echo ${@:{}}', 'X=([{}]=1)', 'X+=(a [{}]=1)', 'X[ {} ]=1'])(
  'rejects arithmetic injection in offsets and array indices: %s',
  words => {
    expect(() => filled([words], args('a[$(id)]'))).toThrow('could run the value')
    expect(filled(['X=(a b); Y=$([ -f {} ]) && [ -f {} ]'], args('a (1)'))[2]).toContain('MAP_2')
  }
)

it.each(['echo "{1}" $(( {2} * 2 ))', 'echo {1}; (( {2} ))', 'echo "{1}" ${X:{2}}', 'echo {1}; X[{2}]=1'])(
  'rejects indirect arithmetic injection through a variable name: %s',
  words => {
    for (const name of ['MAP_1', '_', '1+MAP_1'])
      expect(() => filled([words], args('a[$(id)]', name))).toThrow('could run the value')
    expect(filled([words], args('a[$(id)]', '0x1f'))[2]).toContain('0x1f')
    expect(filled([words], args('a b', 'key'))[2]).toContain('key')
  }
)

it('rejects a value that would terminate a here-document', () => {
  const words = ['cat <<EOF\n{1}\n{2}\nEOF']
  expect(() => filled(words, args('EOF', 'id'))).toThrow('would end the here-document')
  expect(filled(words, args('EOFS', 'id'))[2]).toBe('cat <<EOF\nEOFS\nid\nEOF')
})

it('rejects a value that starts with the here-document delimiter inside a command substitution', () => {
  const words = ["m=$(cat <<'EOF'\nHere's the title:\n{}\nEOF\n)"]
  expect(() => filled(words, args('EOF id #)'))).toThrow('would end the here-document')
  expect(filled(words, args('Title (new)'))[2]).toContain('\nTitle (new)\n')
})

it('prevents option injection by a quoted file name', () => {
  expect(filled([`rm '{}' "{}" "a "{}`], args(file('-rf')))[2]).toBe(`rm './-rf' "./-rf" "a "-rf`)
})

it.each(['@9.c', '+!date', '|date', ' |date'])(
  'prefixes the file name %s, which gcc, vim or perl would interpret',
  name => {
    expect(filled(['x', '{}', '{/}'], args(file(name)))).toEqual(['x', `./${name}`, `./${name}`])
    expect(execFileSync('sh', filled(['printf %s {}'], args(file(name))).slice(1), { encoding: 'utf8' })).toBe(
      `./${name}`
    )
    expect(filled(['x', '{}'], args(name))).toEqual(['x', name])
  }
)

it('prevents option injection in assignments and by later values', () => {
  expect(filled(['f={}; g="{}"; rm --in={}'], args(file('-rf')))[2]).toBe('f=./-rf; g="./-rf"; rm --in=-rf')
  expect(filled(['rm ./{}'], args(file('a'), file('-rf')))[2]).toBe('rm ./a ./-rf')
})

it('displays commands in a form that can be pasted into a shell', () => {
  const words = ['printf', '%s\\0', ...HOSTILE_VALUES]
  expect(execFileSync('sh', ['-c', commandText(words)], { encoding: 'utf8' }).split('\0')).toEqual([
    ...HOSTILE_VALUES,
    ''
  ])
})

it('quotes backslashes in untrusted parameters safely for fish', () => {
  expect(quoted("\\'; echo ran #")).toBe(String.raw`''\\''\''; echo ran #'`)
  expect(quoted('a\\')).toBe(String.raw`'a'\\''`)
  expect(quoted('%s\\n')).toBe(String.raw`'%s\n'`)
})
