import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { expect, it, onTestFinished } from 'vitest'
import { folder } from '../support/folder.ts'

const canMount = spawnSync('unshare', ['-Urm', 'true']).status === 0

const MOUNTS = `import ctypes, os, sys, time
libc, directory, end = ctypes.CDLL(None), os.fsencode(sys.argv[1]), time.time() + 60
assert libc.mount(b'none', directory, b'tmpfs', 0, None) == 0
print(flush=True)
while time.time() < end:
    libc.umount2(directory, 2)
    libc.mount(b'none', directory, b'tmpfs', 0, None)`

/** Appended to the observer's source, whose variables it sets. */
const LOOKUPS = String.raw`
%constant = (openat2 => 437, close => ${process.arch === 'x64' ? 3 : 57}, no_follow => 0, own_how_bytes => 24);
opendir my $directory, '.';
open my $file, '<', 'read';
my $misses = grep { select undef, undef, undef, 0.001 if $_ % 100 == 0; !was_looked_up(fileno $directory, 'read') } 1 .. 20_000;
print $misses, ' ', was_looked_up(fileno $directory, 'never-seen');`

// A miss makes a command that has read a file count as having only overwritten it.
it.runIf(canMount)('the observer sees that a name was looked up while other programs mount file systems', async () => {
  const cwd = await folder({ read: '' })
  const mounts = spawn('unshare', ['-Urm', '/usr/bin/python3', '-c', MOUNTS, await folder()])
  onTestFinished(() => void mounts.kill())
  await once(mounts.stdout, 'data')

  const input = readFileSync('src/commands/runtime/observer/observer.pl', 'utf8') + LOOKUPS
  expect(execFileSync('perl', { cwd, input, encoding: 'utf8' })).toBe('0 0')
})
