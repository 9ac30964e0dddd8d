# Observes the commands of one slot. The filter of filter.ts stops a process before it opens, renames or locks a file or
# connects to something, and this program takes note and lets the call go on. It is the launcher's parent, because Yama
# lets a process read only the memory of its descendants. Its messages reach the worker through the launcher:
#
#   q ID connect ADDRESS PID PROGRAM SOCKETS...   a call waits until the worker sends its ID back
#   q ID lock PATH                                likewise
#   q 0 unlock PATH                               the command has released a lock under which it changed nothing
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
my ($RESOLVE_CACHED, $RENAME_EXCHANGE, $STATX_BASIC_STATS, $IN_ACCESS_ONCE) = (0x20, 2, 0x7ff, 0x80000001);
my ($S_IFMT, $S_IFREG, $S_IFDIR, $S_IFLNK) = (0xf000, 0x8000, 0x4000, 0xa000);
my ($F_GETLK, $F_WRLCK, $F_UNLCK, $LOCK_SH_NB, $LOCK_UN) = (5, 1, 2, 5, 8);
my ($AF_UNIX, $AF_INET, $AF_INET6, $EAGAIN, $EXDEV) = (1, 2, 10, 11, 18);
my ($PATH_MAX, $SHORT_PATH_BYTES, $MAX_ADDRESS_BYTES) = (4096, 256, 128);
my ($MAX_SYMLINK_DEPTH, $MAX_FILES) = (40, 100_000);
# A cached lookup also fails if anything is mounted during it. Amid constant mounts, 7 in a row have failed.
my $CACHED_LOOKUP_TRIES = 16;
my $LOCK_POLL_SECONDS = 0.05;
# A command that takes a lock again and again keeps it in between.
my $MIN_LOCK_SECONDS = 0.25;
my $INSTALLED = qr{^/(?:usr|lib\w*|etc|proc|sys|dev)/};
my $MODULE = qr{/(?:site-packages|__pycache__)/};

my ($listener, $launcher, $launcher_pid, $recorded, $watched, %constant);
# The state of the current command.
my (%files, %unrecorded, %locks, %waiting, %permitted, %own_sockets, %watches, $inotify, $is_active);

sub tell_worker($letter, @fields) {
  main::write_all($launcher, pack 'a N/a*', $letter, join "\0", @fields);
}

sub resume($id) {
  my $response = pack 'Q q l L', $id, 0, 0, $CONTINUE;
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

# Creates a file as the waiting call is about to, so that it can be watched.
sub create_for($path, $pid, $flags, $mode) {
  my $parent_mode = (stat $path =~ s{[^/]*\z}{}r)[2] // 0;
  return if ($flags & ($O_CREAT | $O_EXCL)) != $O_CREAT || !($mode & $parent_mode & 0200);
  my ($mask) = main::slurp("/proc/$pid/status") =~ /^Umask:\s*(\d+)/m or return;
  umask oct $mask;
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

# Records a `FileCall` of file-accesses.ts, or a `mkdir`. Returns the real path and its type, if that is recorded.
sub note($call, $given, $follows, @opening) {
  return if $given eq '' || $call eq 'read' && ($unrecorded{$given} || $given =~ $MODULE);
  my ($path, $was_checked, $type, $size, $modified) = locate($given, $follows) or return;
  if ($path !~ $recorded) {
    $unrecorded{$given} = 1 if $given !~ m{^/proc/} && keys %unrecorded < $MAX_FILES;
    return;
  }
  my $appends = $call =~ /^append/;
  my $needs_no_lock = $call eq 'read' || $appends || $locks{$path} || $path =~ $MODULE;
  my @guards = $needs_no_lock ? () : grep { is_held($_) } values %locks;
  $_->{has_changes} = 1 for @guards;
  return ($path, $type) if $call eq 'mkdir' || !$files{$path} && keys %files >= $MAX_FILES;
  my $file = $files{$path} //= {
    calls      => [],
    is_guarded => 0,
    before     => join(' ', $was_checked || ($call eq 'read' ? 0 : has_forgotten_lookups($path)), $size, $modified),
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

sub on_open($pid, $path, $flags = undef, $mode = undef) {
  # flock(1) opens its file in this way, and does not read it.
  return if !defined $flags || ($flags & ($O_WRONLY | $O_RDWR | $O_CREAT | $O_TRUNC)) == $O_CREAT && $flags & $O_NOCTTY;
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
  note('replace', $to, 0) if !($flags & $RENAME_EXCHANGE);
  for my $given ($from, $flags & $RENAME_EXCHANGE ? $to : ()) {
    my ($path, $type) = note('move', $given, 0);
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
  };
  tell_worker('q', $id, 'lock', $path);
}

sub release_locks {
  my $now = now();
  for my $path (keys %locks) {
    my $lock = $locks{$path};
    next if $lock->{has_changes} || $now - $lock->{since} < $MIN_LOCK_SECONDS || may_yet_take($lock) || is_held($lock);
    delete $locks{$path};
    tell_worker('q', 0, 'unlock', $path);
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
  $waiting{$id} = sub ($is_final) { $permitted{$address} = $is_final };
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
  unlink    => sub ($, $pid, $path, @) { note('replace', path_at($pid, $AT_FDCWD, $path), 0) },
  unlinkat  => sub ($, $pid, $at, $path, @) { note('replace', path_at($pid, $at, $path), 0) },
  mkdir     => sub ($, $pid, $path, @) { note('mkdir', path_at($pid, $AT_FDCWD, $path), 0) if %locks },
  mkdirat   => sub ($, $pid, $at, $path, @) { note('mkdir', path_at($pid, $at, $path), 0) if %locks },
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
    ($_, join ' ', join(',', @{ $file->{calls} }), @$file{qw(is_guarded before)}, $file->{append} // ());
  } @written;
  tell_worker('u', @fields);
}

# The launcher sends the id of a call that may go on, and whether that holds for later ones too. The id 0 asks for a
# report on the running command. Returns false once it has exited.
sub serve_launcher {
  sysread($launcher, my $bytes, 9) or return 0;
  my ($id, $is_final) = unpack 'Q C', $bytes;
  report() if !$id;
  my $on_permit = delete $waiting{$id} or return 1;
  $on_permit->($is_final);
  resume($id);
  1;
}

# Until a call is received here, a signal makes it fail with EINTR, unless the handler has SA_RESTART. Nothing prevents
# that, but the kernel numbers the calls, so it leaves a gap. The launcher ends a command with a `bind`, which shows a
# gap at the end too.
sub run($handles, $constants, $is_killable, $scope, @directories) {
  ($listener, $launcher, $launcher_pid) = @$handles;
  $watched = $scope;
  %constant = %$constants;
  my $alternatives = join '|', map { quotemeta } @directories;
  $recorded = qr{^($alternatives)/};
  my %by_number = map { $constant{$_} => $handlers{$_} } grep { $constant{$_} } keys %handlers;
  # From Linux 6.6 on, the two processes can then take turns on one CPU.
  ioctl $listener, $SET_FLAGS, $SYNC_WAKE_UP;
  my $wanted = '';
  vec($wanted, fileno $_, 1) = 1 for $listener, $launcher;
  my ($polled_at, $next_id) = (0);
  while (1) {
    my $count = select my $ready = $wanted, undef, undef, %locks ? $LOCK_POLL_SECONDS : undef;
    if (%locks && ($count == 0 || time != $polled_at)) {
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
    $next_id = $id + 1;
    $by_number{$number}->($id, $pid, @arguments) if !$is_own;
    # Before Linux 5.19, a call can also be interrupted after it was received.
    $waiting{$id} or resume($id) or $is_killable or tell_worker('q', 0, 'interrupted');
    next if !$is_own || $number != $constant{bind};
    report();
    %$_ = () for \(%files, %unrecorded, %locks, %waiting, %permitted, %own_sockets, %watches);
    $is_active = 0;
  }
}

1;
