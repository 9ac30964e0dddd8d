# Observes the commands of one slot. The filter of filter.ts stops a process before it opens, renames or locks a file or
# connects to something, and this program takes note and lets the call go on. It is the launcher's parent, because Yama
# lets a process read only the memory of its descendants. Its messages reach the worker through the launcher:
#
#   q ID connect ADDRESS PID PROGRAM SOCKETS...   a call waits until the worker sends its ID back
#   q ID lock PATH                                likewise
#   q ID claim PATH WAS_LOOKED_UP                 likewise, for a new directory; the answer says whether it is taken
#   q ID outside PATH CALL                        likewise, for a change to a file whose changes are not recorded
#   q 0 created PATH                              before a connection: the command has created this file exclusively
#   q 0 unlock PATH HAS_CHANGES                   the command has released a lock, or removed a name that it held
#   q 0 interrupted                               a signal has interrupted a call; see `run`
#   a                                             for the launcher: the command has made its first observed call
#   u ...                                         what the command did to each file that it wrote; see file-accesses.ts
package Observer;
use strict;
use warnings;
use feature 'signatures';
# They were experimental before Perl 5.36.
no warnings 'experimental::signatures';

my ($RECEIVE, $SEND, $SET_FLAGS, $CONTINUE, $SYNC_WAKE_UP) = (0xc0502100, 0xc0182101, 0x40082104, 1, 1);
my ($O_WRONLY, $O_RDWR, $O_CREAT, $O_NOCTTY, $O_TRUNC, $O_APPEND) = (1, 2, 0x40, 0x100, 0x200, 0x400);
my ($O_EXCL, $O_NONBLOCK, $O_CLOEXEC, $O_PATH) = (0x80, 0x800, 0x80000, 0x200000);
my ($AT_FDCWD, $AT_SYMLINK_NOFOLLOW, $AT_REMOVEDIR) = (-100, 0x100, 0x200);
my ($RESOLVE_CACHED, $STATX_BASIC_STATS, $IN_ACCESS_ONCE) = (0x20, 0x7ff, 0x80000001);
my ($RENAME_NOREPLACE, $RENAME_EXCHANGE) = (1, 2);
my ($S_IFMT, $S_IFREG, $S_IFDIR, $S_IFLNK) = (0xf000, 0x8000, 0x4000, 0xa000);
my ($F_GETLK, $F_WRLCK, $F_UNLCK, $LOCK_SH_NB, $LOCK_UN) = (5, 1, 2, 5, 8);
my ($AF_UNIX, $AF_INET, $AF_INET6, $EAGAIN, $EXDEV) = (1, 2, 10, 11, 18);
my ($PATH_MAX, $SHORT_PATH_BYTES, $MAX_ADDRESS_BYTES) = (4096, 256, 128);
my ($MAX_SYMLINK_DEPTH, $MAX_FILES, $MAX_FILE_CLAIMS) = (40, 100_000, 100);
# A cached lookup also fails if anything is mounted during it. Amid constant mounts, 7 in a row have failed.
my $CACHED_LOOKUP_TRIES = 16;
my $LOCK_POLL_SECONDS = 0.05;
# A command that takes a lock again and again keeps it in between.
my $MIN_LOCK_SECONDS = 0.25;
my $INSTALLED = qr{^/(?:usr|lib\w*|etc|proc|sys|dev)/};
my $MODULE = qr{/(?:site-packages|__pycache__)/};
my $BYTECODE = qr{/__pycache__(?:/|\z)};

my ($listener, $launcher, $launcher_pid, $recorded, $watched, %constant);
# The state of the current command.
my (%files, %unrecorded, %locks, %waiting, %permitted, %own_sockets, %watches, $inotify, $is_active);
# Its exclusive creations: the names that it holds, each with the count of its changes then; those that it is removing;
# the files that it has not asked for yet; the directories that stand in for other commands'; and what it has removed.
my (%held_names, %vacating, %unclaimed, %stand_ins, %removed, %reported);
my ($changes, $has_connected, $file_claims) = (0, 0, 0);
# The notification that is being handled.
my $current_id;

sub tell_worker($letter, @fields) {
  main::write_all($launcher, pack 'a N/a*', $letter, join "\0", @fields);
}

# A call that is done already returns 0 without being made.
sub resume($id, $is_done = 0) {
  my $response = pack 'Q q l L', $id, 0, 0, $is_done ? 0 : $CONTINUE;
  # It fails if the process has been killed meanwhile.
  ioctl $listener, $SEND, $response;
}

sub read_memory($pid, $address, $size) {
  my $bytes = "\0" x $size;
  my ($local, $remote) = (pack('P Q', $bytes, $size), pack('Q Q', $address, $size));
  my $count = syscall $constant{process_vm_readv}, $pid, $local, 1, $remote, 1, 0;
  substr $bytes, 0, $count < 0 ? 0 : $count;
}

sub descriptor_path($pid, $argument) {
  my $fd = unpack 'l', pack 'L', $argument & 0xffffffff;
  $fd == $AT_FDCWD ? "/proc/$pid/cwd" : "/proc/$pid/fd/$fd";
}

# A path argument, spelled so that it leads this process to the same file.
sub path_at($pid, $directory, $address) {
  my $bytes = read_memory($pid, $address, $SHORT_PATH_BYTES);
  $bytes = read_memory($pid, $address, $PATH_MAX) if index($bytes, "\0") < 0;
  my $path = unpack 'Z*', $bytes;
  return descriptor_path($pid, $directory) . "/$path" if $path !~ m{^/};
  return "/proc/$pid/fd/$1" if $path =~ m{^/(?:dev|proc/self)/fd/(.*)}s;
  return "/proc/$pid/fd/" . ($1 eq 'out' ? 1 : 2) if $path =~ m{^/dev/std(out|err)\z};
  $path =~ $INSTALLED && $path !~ $recorded ? '' : $path;
}

# Tracing stat would be slow, and a signal could make it fail. But a command starts with an empty directory cache, so
# a name is in there only if the command has looked it up.
sub was_looked_up($directory, $name) {
  my $how = pack "a$constant{own_how_bytes}", pack 'Q3', $O_PATH | $constant{no_follow}, 0, $RESOLVE_CACHED;
  for (1 .. $CACHED_LOOKUP_TRIES) {
    my $fd = syscall $constant{openat2}, $directory, "$name", $how, length $how;
    next if $fd < 0 && $! == $EAGAIN;
    syscall $constant{close}, $fd if $fd >= 0;
    return 1;
  }
  0;
}

# Each command starts by looking up a canary. Once the kernel has dropped that name, it may have dropped others.
sub has_forgotten_lookups($path) {
  my ($top) = $path =~ $recorded;
  my $directory = syscall $constant{openat}, $AT_FDCWD, "$top", $O_PATH;
  my $is_cached = was_looked_up($directory, main::canary());
  syscall $constant{close}, $directory;
  $is_cached ? 0 : 1;
}

# The type, size and modification time in milliseconds.
sub inspect($directory, $name) {
  my $stats = "\0" x 256;
  return (0, -1, 0) if syscall($constant{statx}, $directory, "$name", $AT_SYMLINK_NOFOLLOW, $STATX_BASIC_STATS, $stats);
  my ($mode, $size, $seconds, $nanoseconds) = unpack '@28 S @40 Q @112 q L', $stats;
  ($mode & $S_IFMT, $size, sprintf '%.6f', $seconds * 1000 + $nanoseconds / 1e6);
}

# The real path of a file, and its state before the call.
sub locate($path, $follows) {
  for (1 .. $MAX_SYMLINK_DEPTH) {
    my ($parent, $name) = $path =~ m{^(.*/)([^/]+)/*\z}s or return;
    my $directory = syscall $constant{openat}, $AT_FDCWD, $parent, $O_PATH;
    return if $directory < 0;
    my $real = (readlink("/proc/self/fd/$directory") // '') =~ s{/?\z}{/}r;
    my @state = (was_looked_up($directory, $name), inspect($directory, $name));
    syscall $constant{close}, $directory;
    return ("$real$name", @state) if !$follows || $state[1] != $S_IFLNK;
    my $target = readlink("$real$name") // return;
    $path = $target =~ m{^/} ? $target : "$real$target";
  }
  return;
}

# Copies the file up first, after which nobody else can change its size.
sub size_before_append($path, $size) {
  sysopen(my $file, $path, $O_WRONLY | $O_APPEND | $constant{own_open}) or return $size;
  (stat $file)[7];
}

sub adopt_umask($pid) {
  my ($mask) = main::slurp("/proc/$pid/status") =~ /^Umask:\s*(\d+)/m or return 0;
  umask oct $mask;
  1;
}

# Creates a file as the waiting call is about to, so that it can be watched.
sub create_for($path, $pid, $flags, $mode) {
  my $parent_mode = (stat $path =~ s{[^/]*\z}{}r)[2] // 0;
  return if ($flags & ($O_CREAT | $O_EXCL)) != $O_CREAT || !($mode & $parent_mode & 0200);
  adopt_umask($pid) or return;
  sysopen my $file, $path, $O_WRONLY | $O_CREAT | $constant{own_open}, $mode & 07777;
}

# Returns false if the file has had such a call before.
sub add_call($file, $call) {
  return 0 if grep { $_ eq $call } @{ $file->{calls} };
  push @{ $file->{calls} }, $call;
}

# Notices reads that no observed call announces.
sub watch_reads($path) {
  if (!$inotify) {
    my $fd = syscall $constant{inotify_init1}, $O_NONBLOCK;
    open $inotify, '<&=', $fd if $fd >= 0;
  }
  my $watch = $inotify ? syscall $constant{inotify_add_watch}, fileno $inotify, "$path", $IN_ACCESS_ONCE : -1;
  if ($watch < 0) {
    add_call($files{$path}, 'read');
  } else {
    $watches{$watch} = $path;
  }
}

# Outside the recorded directories, a change either fails or takes effect at once. Either is for the worker to judge.
sub report_outside($call, $path, $type) {
  return if $path =~ m{^/(?:proc|dev|sys)/} || $path =~ $BYTECODE || $reported{"$call $path"}++;
  return if $type ? $call eq 'mkdir' || !grep({ $type == $_ } $S_IFREG, $S_IFDIR) : $call =~ /^(?:remove|move)/;
  my $id = $call =~ /^append/ ? $current_id : 0;
  $waiting{$id} = sub ($) { 0 } if $id;
  tell_worker('q', $id, 'outside', $path, $call);
}

# Records a `FileCall` of file-accesses.ts, a `remove` or a `mkdir`. If the path is recorded, returns its real path, its
# type, and whether the command has looked it up before.
sub note($call, $given, $follows, @opening) {
  return if $given eq '' || $call eq 'read' && ($unrecorded{$given} || $given =~ $MODULE);
  my ($path, $was_checked, $type, $size, $modified) = locate($given, $follows) or return;
  if ($path !~ $recorded) {
    $unrecorded{$given} = 1 if $given !~ m{^/proc/} && keys %unrecorded < $MAX_FILES;
    report_outside($call, $path, $type) if $call ne 'read';
    return;
  }
  if ($call eq 'remove' || $call eq 'move') {
    $vacating{$path} = $changes > $held_names{$path} ? 1 : 0 if defined $held_names{$path};
    $removed{$path} = 1 if $type && !defined $held_names{$path};
    $call = 'replace' if $call eq 'remove';
  }
  my $appends = $call =~ /^append/;
  my $needs_no_lock = $call eq 'read' || $appends || $locks{$path} || defined $held_names{$path} || $path =~ $MODULE;
  my @guards = $needs_no_lock ? () : grep { is_held($_) } values %locks;
  $_->{has_changes} = 1 for @guards;
  $changes++ if !$needs_no_lock;
  return ($path, $type, $was_checked) if $call eq 'mkdir' || !$files{$path} && keys %files >= $MAX_FILES;
  my $file = $files{$path} //= {
    calls        => [],
    is_guarded   => 0,
    is_exclusive => 0,
    is_unlinked  => 0,
    before       => join(' ', $was_checked || ($call eq 'read' ? 0 : has_forgotten_lookups($path)), $size, $modified),
  };
  my $is_new = add_call($file, $call);
  $file->{is_guarded} = 1 if $is_new && @guards;
  return ($path, $type) if !$is_new || !$appends;
  my $is_inherited = $opening[1] & $O_CLOEXEC ? 0 : 1;
  $file->{append} //= ($type == $S_IFREG ? size_before_append($path, $size) : 0) . " $is_inherited";
  return if $watched eq 'all' && $call eq 'append' || grep { !/^append|lock/ } @{ $file->{calls} };
  create_for($path, @opening) if !$type;
  watch_reads($path);
}

sub program($pid) {
  main::slurp("/proc/$pid/comm") =~ s/\n//r;
}

# No other command competes for a name that this one has freed itself.
sub was_removed($path) {
  $path =~ s{/[^/]*\z}{} until $path eq '' || $removed{$path};
  $path ne '';
}

# The creation of a file that fails if the name exists. Until a command connects, it can simply run again if another has
# created the file too, so it does not wait. After that it takes the name like a lock. Each such call costs a round
# trip, so a command that unpacks many files waits only for the first ones; the commit still finds a second creator.
sub claim_file($path = undef, $type = 0, @) {
  return if !defined $path || $type || !$files{$path} || $path =~ $BYTECODE || was_removed($path);
  $files{$path}{is_exclusive} = 1;
  if (!$has_connected || ++$file_claims > $MAX_FILE_CLAIMS) {
    $unclaimed{$path} = $changes;
    return;
  }
  $waiting{$current_id} = sub ($) {
    if (lstat $path) {
      delete $files{$path};
      tell_worker('q', 0, 'unlock', $path, 0);
    } else {
      hold_name($path, $changes);
    }
    0;
  };
  tell_worker('q', $current_id, 'lock', $path);
}

sub hold_name($path, $changes_before) {
  $held_names{$path} = $changes_before;
  delete $vacating{$path};
}

sub claim_created_files() {
  $has_connected = 1;
  for my $path (grep { lstat } sort keys %unclaimed) {
    hold_name($path, $unclaimed{$path});
    tell_worker('q', 0, 'created', $path);
  }
  %unclaimed = ();
}

# If another command has the name, an empty directory stands in for it. The call then fails as it would in a shell, and
# `mkdir -p` goes on. A command that tries again asks again, and the stand-in becomes its own once the name is free.
sub on_mkdir($pid, $given, $mode) {
  my ($path, $type, $was_checked) = note('mkdir', $given, 0) or return;
  return if $type && !$stand_ins{$path} || $path =~ $BYTECODE || was_removed($path);
  $waiting{$current_id} = sub ($is_taken) {
    if (!$is_taken) {
      hold_name($path, $changes);
      return delete $stand_ins{$path};
    }
    adopt_umask($pid);
    $stand_ins{$path} = 1 if syscall($constant{mkdirat}, main::own_cwd(), "$path", $mode) == 0;
    0;
  };
  tell_worker('q', $current_id, 'claim', $path, $type ? 0 : $was_checked);
}

# The name no longer leads to the file that it did.
sub mark_unlinked($path = undef, @) {
  $files{$path}{is_unlinked} = 1 if defined $path && $files{$path};
}

sub on_remove($given) { mark_unlinked(note('remove', $given, 0)) }
sub on_link($given) { claim_file(note('write', $given, 0)) }

sub on_open($pid, $path, $flags = undef, $mode = undef) {
  # flock(1) opens its file in this way, and does not read it.
  return if !defined $flags || ($flags & ($O_WRONLY | $O_RDWR | $O_CREAT | $O_TRUNC)) == $O_CREAT && $flags & $O_NOCTTY;
  if (($flags & ($O_CREAT | $O_EXCL)) == ($O_CREAT | $O_EXCL)) {
    claim_file(note($flags & $O_RDWR ? 'update' : 'write', $path, 0));
    return;
  }
  # touch(1) writes nothing, which is an empty append. tar opens its files with the same flags.
  my $appends =
    !($flags & ($O_EXCL | $O_TRUNC)) && ($flags & $O_APPEND || $flags & $O_WRONLY && program($pid) eq 'touch');
  my $call =
      $flags & $O_TRUNC  ? 'replace'
    : $appends           ? ($flags & $O_RDWR ? 'append-read' : 'append')
    : $flags & $O_RDWR   ? 'update'
    : $flags & $O_WRONLY ? 'write'
    :                      'read';
  note($call, $path, 1, $pid, $flags, $mode);
}

sub own_rename($from, $to) {
  syscall($constant{renameat2}, main::own_cwd(), "$from", $AT_FDCWD, "$to", 0) == 0;
}

# An overlay renames only directories that the command has made, so this rebuilds others entry by entry, as mv does.
# It moves all or nothing.
sub move_tree($from, $to) {
  return 1 if own_rename($from, $to);
  my $stats = "\0" x 256;
  return 0 if $! != $EXDEV || syscall $constant{statx}, $AT_FDCWD, "$from", 0, $STATX_BASIC_STATS, $stats;
  return 0 if syscall $constant{mkdirat}, main::own_cwd(), "$to", 0700;
  my ($mode, @times) = unpack '@28 S @64 q L @112 q L', $stats;
  my ($is_moved, @moved) = (1);
  for my $name (main::names($from)) {
    note('move', "$from/$name", 0);
    $is_moved = move_tree("$from/$name", "$to/$name") or last;
    push @moved, $name;
  }
  if (!$is_moved || syscall $constant{unlinkat}, main::own_cwd(), "$from", $AT_REMOVEDIR) {
    own_rename("$to/$_", "$from/$_") for @moved;
    syscall $constant{unlinkat}, main::own_cwd(), "$to", $AT_REMOVEDIR;
    return 0;
  }
  chmod $mode & 07777, $to;
  syscall $constant{utimensat}, $AT_FDCWD, "$to", pack('q4', @times), 0;
  1;
}

sub on_rename($from, $to, $flags) {
  my @target = $flags & $RENAME_EXCHANGE ? () : note('replace', $to, 0);
  mark_unlinked(@target);
  claim_file(@target) if $flags & $RENAME_NOREPLACE;
  for my $given ($from, $flags & $RENAME_EXCHANGE ? $to : ()) {
    my ($path, $type) = note('move', $given, 0);
    mark_unlinked($path);
    next if !$type || $type != $S_IFDIR;
    my $beside = $path =~ s{[^/]*\z}{.nightshift-renamed}r;
    own_rename($beside, $path) if move_tree($path, $beside);
  }
}

sub is_held($lock) {
  my $file = $lock->{file} or return 1;
  flock $file, $LOCK_SH_NB or return 1;
  flock $file, $LOCK_UN;
  my $range = pack 's x30', $F_WRLCK;
  !fcntl($file, $F_GETLK, $range) || unpack('s', $range) != $F_UNLCK;
}

sub now { (split ' ', main::slurp('/proc/uptime'))[0] // time }

# The state of a thread and its CPU time in ticks. Empty once it has ended.
sub thread_status($pid) {
  my @fields = split ' ', main::slurp("/proc/$pid/task/$pid/stat") =~ s/.*\)//sr;
  @fields ? ($fields[0], $fields[11] + $fields[12]) : ();
}

# On a busy machine, a thread that was allowed to take a lock may wait long for a CPU.
sub may_yet_take($lock) {
  my ($pid, $ticks_before) = @{ $lock->{taker} };
  my ($state, $ticks) = thread_status($pid) or return 0;
  $state =~ /[RD]/ && $ticks <= ($ticks_before // 0) + 2;
}

sub on_lock($id, $pid, $fd, @) {
  my $descriptor = descriptor_path($pid, $fd);
  my $path = readlink($descriptor) // return;
  return if !-f $descriptor && !-d _;
  add_call($files{$path}, 'lock') if $files{$path};
  my $taker = [$pid, (thread_status($pid))[1]];
  if ($locks{$path}) {
    @{ $locks{$path} }{qw(since taker)} = (now(), $taker);
    return;
  }
  $waiting{$id} = sub ($) {
    my $is_open = sysopen my $file, $descriptor, $constant{own_open};
    $locks{$path} //= { file => $is_open && $file, since => now(), taker => $taker, has_changes => $watched eq 'none' };
    0;
  };
  tell_worker('q', $id, 'lock', $path);
}

sub release_locks {
  my $now = now();
  for my $path (keys %locks) {
    my $lock = $locks{$path};
    next if $lock->{has_changes} || $now - $lock->{since} < $MIN_LOCK_SECONDS || may_yet_take($lock) || is_held($lock);
    delete $locks{$path};
    tell_worker('q', 0, 'unlock', $path, 0);
  }
  for my $path (grep { !lstat } keys %vacating) {
    my $has_changes = delete $vacating{$path};
    delete $held_names{$path} if !$has_changes;
    tell_worker('q', 0, 'unlock', $path, $has_changes);
  }
}

sub address_at($pid, $pointer, $size) {
  $size &= 0xffffffff;
  read_memory($pid, $pointer, $size > $MAX_ADDRESS_BYTES ? $MAX_ADDRESS_BYTES : $size);
}

# The real path of a Unix socket, or its abstract name with the NUL in front.
sub socket_name($pid, $address) {
  my $name = substr $address, 2;
  return $name if $name =~ /^\0/;
  $name = unpack 'Z*', $name;
  (locate($name =~ m{^/} ? $name : "/proc/$pid/cwd/$name", 1))[0] // '';
}

sub on_bind($pid, $fd, $address) {
  my $is_unix = (unpack('S', $address) // 0) == $AF_UNIX;
  $own_sockets{ $is_unix ? socket_name($pid, $address) : readlink(descriptor_path($pid, $fd)) // '' } = 1;
}

# An address that cannot be read is empty, and is left to the worker like any other.
sub on_connect($id, $pid, $address) {
  return if $permitted{$address};
  my $family = unpack 'S', "$address\0\0";
  if ($family == $AF_UNIX) {
    my $name = socket_name($pid, $address);
    return if $own_sockets{$name} || $name !~ /^\0/ && !-S $name;
  }
  return if length $address && !grep { $family == $_ } $AF_UNIX, $AF_INET, $AF_INET6;
  claim_created_files();
  $waiting{$id} = sub ($is_final) {
    $permitted{$address} = $is_final;
    0;
  };
  my @inodes = map { /^socket:\[(\d+)/ } keys %own_sockets;
  tell_worker('q', $id, 'connect', unpack('H*', $address), $pid, program($pid), @inodes);
}

sub on_message($id, $pid, $, $header, @) {
  my ($pointer, $size) = unpack 'Q L', read_memory($pid, $header, 12);
  on_connect($id, $pid, address_at($pid, $pointer, $size)) if $pointer && $size;
}

sub on_fcntl($id, $pid, $fd, $, $range, @) {
  on_lock($id, $pid, $fd) if read_memory($pid, $range, 2) eq pack 's', $F_WRLCK;
}

sub on_truncate($path, $length) {
  note($length ? 'write' : 'replace', $path, 1);
}

sub on_renameat($, $pid, $from_directory, $from, $to_directory, $to, $flags, @) {
  on_rename(path_at($pid, $from_directory, $from), path_at($pid, $to_directory, $to), $flags);
}

# Each gets the id of the notification, the thread, and the call's arguments.
my %handlers = (
  open    => sub ($, $pid, $path, $flags, $mode, @) { on_open($pid, path_at($pid, $AT_FDCWD, $path), $flags, $mode) },
  creat   => sub ($, $pid, $path, @) { on_open($pid, path_at($pid, $AT_FDCWD, $path), $O_TRUNC) },
  openat  => sub ($, $pid, $at, $path, $flags, $mode, @) { on_open($pid, path_at($pid, $at, $path), $flags, $mode) },
  openat2 => sub ($, $pid, $at, $path, $how, @) {
    on_open($pid, path_at($pid, $at, $path), unpack 'Q2', read_memory($pid, $how, 16));
  },
  truncate  => sub ($, $pid, $path, $length, @) { on_truncate(path_at($pid, $AT_FDCWD, $path), $length) },
  ftruncate => sub ($, $pid, $fd, $length, @) { on_truncate(descriptor_path($pid, $fd), $length) },
  rename    => sub ($id, $pid, $from, $to, @) { on_renameat($id, $pid, $AT_FDCWD, $from, $AT_FDCWD, $to, 0) },
  renameat  => sub ($id, $pid, $from_at, $from, $to_at, $to, @) {
    on_renameat($id, $pid, $from_at, $from, $to_at, $to, 0);
  },
  renameat2 => \&on_renameat,
  unlink    => sub ($, $pid, $path, @) { on_remove(path_at($pid, $AT_FDCWD, $path)) },
  rmdir     => sub ($, $pid, $path, @) { on_remove(path_at($pid, $AT_FDCWD, $path)) },
  unlinkat  => sub ($, $pid, $at, $path, @) { on_remove(path_at($pid, $at, $path)) },
  mkdir     => sub ($, $pid, $path, $mode, @) { on_mkdir($pid, path_at($pid, $AT_FDCWD, $path), $mode) },
  mkdirat   => sub ($, $pid, $at, $path, $mode, @) { on_mkdir($pid, path_at($pid, $at, $path), $mode) },
  link      => sub ($, $pid, $, $path, @) { on_link(path_at($pid, $AT_FDCWD, $path)) },
  linkat    => sub ($, $pid, $, $, $at, $path, @) { on_link(path_at($pid, $at, $path)) },
  symlink   => sub ($, $pid, $, $path, @) { on_link(path_at($pid, $AT_FDCWD, $path)) },
  symlinkat => sub ($, $pid, $, $at, $path, @) { on_link(path_at($pid, $at, $path)) },
  bind      => sub ($, $pid, $fd, $address, $size, @) { on_bind($pid, $fd, address_at($pid, $address, $size)) },
  connect   => sub ($id, $pid, $, $address, $size, @) { on_connect($id, $pid, address_at($pid, $address, $size)) },
  sendto    => sub ($id, $pid, $, $, $, $, $to, $size) { on_connect($id, $pid, address_at($pid, $to, $size)) },
  sendmsg   => \&on_message,
  sendmmsg  => \&on_message,
  flock     => \&on_lock,
  fcntl     => \&on_fcntl,
);

sub report {
  while ($inotify && sysread $inotify, my $events, 65536) {
    my @fields = unpack '(l L x8)*', $events;
    while (my ($watch, $mask) = splice @fields, 0, 2) {
      next if !$watches{$watch} || !($mask & $IN_ACCESS_ONCE);
      my $file = $files{ $watches{$watch} };
      # The read may have come before all later calls.
      $file->{calls} = [$file->{calls}[0], 'read', @{ $file->{calls} }[1 .. $#{ $file->{calls} }]];
    }
  }
  my @written = grep { "@{ $files{$_}{calls} }" ne 'read' } keys %files;
  my @fields = map {
    my $file = $files{$_};
    ($_, join ' ', join(',', @{ $file->{calls} }), @$file{qw(is_guarded is_exclusive is_unlinked before)},
      $file->{append} // ());
  } @written;
  tell_worker('u', @fields);
}

# The launcher sends the id of a call that may go on, and the worker's answer. What waits for that returns whether it has
# done the call's work. The id 0 asks for a report on the running command. Returns false once the launcher has exited.
sub serve_launcher {
  sysread($launcher, my $bytes, 9) or return 0;
  my ($id, $answer) = unpack 'Q C', $bytes;
  report() if !$id;
  my $on_permit = delete $waiting{$id} or return 1;
  resume($id, scalar $on_permit->($answer));
  1;
}

# Until a call is received here, a signal makes it fail with EINTR, unless the handler has SA_RESTART. Nothing prevents
# that, but the kernel numbers the calls, so it leaves a gap. The launcher ends a command with a `bind`, which shows a
# gap at the end too.
sub run($handles, $constants, $is_killable, $scope, @directories) {
  ($listener, $launcher, $launcher_pid) = @$handles;
  $watched = $scope;
  %constant = %$constants;
  my $alternatives = join '|', map { quotemeta } sort { length $b <=> length $a } @directories;
  $recorded = qr{^($alternatives)/};
  my %by_number = map { $constant{$_} => $handlers{$_} } grep { $constant{$_} } keys %handlers;
  # From Linux 6.6 on, the two processes can then take turns on one CPU.
  ioctl $listener, $SET_FLAGS, $SYNC_WAKE_UP;
  my $wanted = '';
  vec($wanted, fileno $_, 1) = 1 for $listener, $launcher;
  my ($polled_at, $next_id) = (0);
  while (1) {
    my $is_polling = %locks || %vacating;
    my $count = select my $ready = $wanted, undef, undef, $is_polling ? $LOCK_POLL_SECONDS : undef;
    if ($is_polling && ($count == 0 || time != $polled_at)) {
      release_locks();
      $polled_at = time;
    }
    next if $count < 1;
    return if vec($ready, fileno $launcher, 1) && !serve_launcher();
    my $notification = "\0" x 256;
    next if !vec($ready, fileno $listener, 1) || !ioctl $listener, $RECEIVE, $notification;
    my ($id, $pid, $number, @arguments) = unpack 'Q L x4 l x12 Q6', $notification;
    my $is_own = $pid == $launcher_pid;
    tell_worker('a') if !$is_own && !$is_active++;
    tell_worker('q', 0, 'interrupted') if $id != ($next_id // $id);
    ($current_id, $next_id) = ($id, $id + 1);
    $by_number{$number}->($id, $pid, @arguments) if !$is_own;
    # Before Linux 5.19, a call can also be interrupted after it was received.
    $waiting{$id} or resume($id) or $is_killable or tell_worker('q', 0, 'interrupted');
    next if !$is_own || $number != $constant{bind};
    report();
    %$_ = () for \(%files, %unrecorded, %locks, %waiting, %permitted, %own_sockets, %watches);
    %$_ = () for \(%held_names, %vacating, %unclaimed, %stand_ins, %removed, %reported);
    ($is_active, $changes, $has_connected, $file_claims) = (0, 0, 0, 0);
  }
}

1;
