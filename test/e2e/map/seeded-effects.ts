// Builds scripts from everyday effects. Each effect is free of races, so the results that GNU parallel can give for it
// are those of the commands in any order.
import * as fc from 'fast-check'

/**
 * In both scripts, `$e` names the effect's files, `$t` those in /tmp and `$c` those in the cache. `say` prints a line
 * and `post` sends it to the server, each with `$e` in front. `$1` is the command's input.
 */
export interface Effect {
  readonly name: string
  readonly setup?: string
  readonly line: string
  /** waits for what GNU parallel leaves running */
  readonly settle?: string
}

const COUNT = 'n=$(cat $e.n); sleep .1; echo $((n + 1)) >$e.n; say $n'

export const EFFECTS: readonly Effect[] = [
  { name: 'write', line: 'echo $1 >$e.$1' },
  { name: 'overwrite one file', line: 'echo $1 >$e' },
  { name: 'write into a new directory', line: 'mkdir -p $e/sub && echo $1 >$e/sub/$1' },
  { name: 'append', line: 'echo $1 >>$e' },
  { name: 'append to a file', setup: 'echo old >$e', line: 'echo $1 >>$e' },
  { name: 'rename', setup: 'echo x | tee $e.{a,b,c}', line: 'mv $e.$1 $e.$1.moved' },
  { name: 'replace by renaming', setup: 'echo x >$e', line: 'echo $1 >$e.$1.part; mv $e.$1.part $e' },
  { name: 'remove', setup: 'mkdir $e.{a,b,c}; touch $e.{a,b,c}/f', line: 'rm -r $e.$1' },
  { name: 'symlink', line: 'ln -s $1 $e.$1' },
  { name: 'hard link', setup: 'echo x >$e', line: 'ln $e $e.$1' },
  { name: 'link a new file', line: 'echo $1 >$e.$1; ln $e.$1 $e.$1.too' },
  {
    name: 'rename a linked file',
    setup: 'for n in a b c; do echo $n >$e.$n; ln $e.$n $e.$n.too; done',
    line: 'mv $e.$1 $e.$1.moved'
  },
  {
    name: 'edit a linked file',
    setup: 'for n in a b c; do echo $n >$e.$n; ln $e.$n $e.$n.too; done',
    line: 'sed -i \\$ax $e.$1'
  },
  { name: 'chmod', setup: 'touch $e.{a,b,c}', line: 'chmod 751 $e.$1' },
  {
    name: 'rewrite with an ACL',
    setup: 'touch $e.{a,b,c}; chmod 600 $e.?; setfacl -m u:1:rw $e.?',
    line: 'echo $1 >$e.$1'
  },
  {
    name: 'rename with an ACL',
    setup: 'for n in a b c; do echo $n$n >$e.$n; done; chmod 600 $e.?; setfacl -m u:1:rw $e.b',
    line: 'mv $e.$1 $e.$1.moved'
  },
  {
    name: 'rewrite with an attribute',
    setup: 'echo x | tee $e.{a,b,c}; setfattr -n user.k -v old $e.?',
    line: 'echo $1 >$e.$1'
  },
  { name: 'set an attribute', setup: 'echo x | tee $e.{a,b,c}', line: 'setfattr -n user.k -v $1 $e.$1' },
  { name: 'count under flock', setup: 'echo 0 >$e.n', line: `(flock 9; ${COUNT}) 9>$e.lock` },
  {
    name: 'count under mkdir',
    setup: 'echo 0 >$e.n',
    line: `until mkdir $e.lock 2>/dev/null; do sleep .1; done; ${COUNT}; rmdir $e.lock`
  },
  {
    name: 'count under a symlink',
    setup: 'echo 0 >$e.n',
    line: `until ln -s $1 $e.lock 2>/dev/null; do sleep .1; done; ${COUNT}; rm $e.lock`
  },
  { name: 'claim by mkdir', line: 'if mkdir $e 2>/dev/null; then say $1; fi' },
  { name: 'claim by O_EXCL', line: 'if (set -C; : >$e) 2>/dev/null; then say $1; fi' },
  { name: 'claim by symlink', line: 'if ln -s $1 $e 2>/dev/null; then say $1; fi' },
  { name: 'claim by link', line: 'echo $1 >$e.$1; if ln $e.$1 $e 2>/dev/null; then say $1; fi; rm $e.$1' },
  { name: 'claim by mkdir, and post', line: 'if mkdir $e 2>/dev/null; then post $1; fi' },
  { name: 'claim by O_EXCL, and post', line: 'if (set -C; echo $1 >$e) 2>/dev/null; then post $1; fi' },
  { name: 'claim in /tmp', line: 'if mkdir $t 2>/dev/null; then say $1; fi' },
  { name: 'write in /tmp', line: 'mkdir -p $t.$1; echo $1 >$t.$1/result' },
  { name: 'append in /tmp', line: 'echo $1 >>$t' },
  { name: 'use a temporary file', line: 'f=$(mktemp); echo $1 >$f; say $(cat $f); rm $f' },
  { name: 'write in the cache', line: 'echo $1 >$c.$1' },
  {
    name: 'write in the background',
    line: '(sleep .3; echo $1 >$e.$1) &',
    settle: 'until [ -s $e.a -a -s $e.b -a -s $e.c ]; do sleep .1; done'
  },
  { name: 'post', line: 'post $1' },
  { name: 'print', line: 'say $1' }
]

export interface Case {
  readonly effects: readonly Effect[]
  /** the input whose command exits with an error */
  readonly failing: string
}

/** Together they have every effect, if there are enough of them. */
export async function seededCases(seed: number, count: number): Promise<Case[]> {
  const deck = fc.shuffledSubarray([...EFFECTS], { minLength: EFFECTS.length })
  const effects = (await fc.sample(deck, { seed, numRuns: count })).flat()
  const failing = await fc.sample(fc.constantFrom('', '', '', 'a', 'b'), { seed, numRuns: count })
  return failing.map((input, i) => ({ effects: effects.slice(4 * i, 4 * i + 4), failing: input }))
}
