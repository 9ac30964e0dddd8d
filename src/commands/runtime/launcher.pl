# The process that starts a slot's commands. It is Perl because Node can neither mount nor fork cheaply, a shell needs
# a process for each mount, and Perl is part of the base system of Debian, Ubuntu and macOS. It makes no decisions.
#
# A request is a 32-bit length and NUL-separated fields; a reply is a letter, a 32-bit length and a payload. See
# launcher.ts. When its input closes it kills the running command, so none outlives the worker.
use strict;
use warnings;
use feature 'signatures';
# They were experimental before Perl 5.36.
no warnings 'experimental::signatures';

# The numbers of system calls, and the marks of observer/filter.ts. There are none except on Linux.
my %constant = @ARGV;
$_ += 0 for values %constant;
my ($MOUNT, $UMOUNT, $UNSHARE, $PRCTL, $LLISTXATTR, $LSETXATTR) =
  @constant{qw(mount umount2 unshare prctl llistxattr lsetxattr)};
my ($SECCOMP_SET_MODE_FILTER, $SPEC_ALLOW, $NEW_LISTENER, $WAIT_KILLABLE_RECV) = (1, 4, 8, 32);
my ($AF_UNIX, $SOCK_STREAM, $AT_FDCWD, $S_IFCHR) = (1, 1, 0xffffff9c, 0x2000);
my ($WNOHANG, $ENOENT, $EINTR, $MNT_DETACH, $CLONE_NEWNS) = (1, 2, 4, 2, 0x20000);
my ($PR_SET_CHILD_SUBREAPER, $PR_CAP_AMBIENT, $PR_CAP_AMBIENT_CLEAR_ALL) = (36, 47, 4);
my ($child, $killed, $reaps, $root, $observer, $has_report, @observed, %limits);
my $xattr_buffer = "\0" x 65_536;
# A persistent process inherits descriptor 3 for its requests, and answers through a pipe on 4.
my $is_persistent = $ENV{PERSISTENT};
$0 = 'nightshift-launcher';

sub names($path) {
  opendir(my $dir, $path) or return;
  grep { $_ ne '.' && $_ ne '..' } readdir $dir;
}

sub slurp($path) {
  sysopen(my $file, $path, $constant{own_open} // 0) or return '';
  local $/ = undef;
  <$file> // '';
}

# The worker's database leaves its descriptors open across exec.
my $last_fd = $is_persistent ? 3 : 2;
for my $fd (grep { $_ > $last_fd } names('/dev/fd')) {
  open(my $file, '<&=', $fd) or next;
  close $file;
}

# When memory runs out, the kernel should end a command rather than the user's other programs.
if (open my $score, '>', '/proc/self/oom_score_adj') {
  syswrite $score, 500;
}

sub descendants {
  my %children;
  my $has_proc = -e "/proc/$$/task/$$/children";
  local $ENV{PATH} = '/bin:/usr/bin';
  if (!$has_proc && (my $ps = open(my $list, '-|', qw(ps -A -o pid= -o ppid=)))) {
    while (<$list>) {
      my ($pid, $parent) = split;
      push @{ $children{$parent} }, $pid if $pid != $ps;
    }
  }
  my @found = ($$);
  for (my $i = 0; $i < @found; $i++) {
    my $tasks = "/proc/$found[$i]/task";
    push @found, $has_proc
      ? map { split ' ', slurp("$tasks/$_/children") } names($tasks)
      : @{ $children{ $found[$i] } || [] };
  }
  @found[1 .. $#found];
}

sub signal_all($signal) {
  return if !$child;
  $killed = 1 if $signal eq 'KILL';
  kill $signal, (grep { getpgrp($_) != $child } descendants()), -$child;
}

sub quit {
  signal_all('STOP');
  signal_all('KILL');
  exit;
}

$SIG{$_} = \&quit for qw(PIPE TERM HUP INT);
# Interrupts select.
$SIG{CHLD} = sub { };

sub write_all($to, $bytes) {
  while (length $bytes) {
    my $count = syswrite $to, $bytes;
    quit() if !defined $count && $! != $EINTR;
    substr $bytes, 0, $count // 0, '';
  }
}

sub reply($letter, $payload) {
  write_all(\*STDOUT, pack 'a N/a*', $letter, $payload);
}

sub take($from, $size) {
  my $bytes = '';
  while (length $bytes < $size) {
    my $count = sysread $from, $bytes, $size - length $bytes, length $bytes;
    quit() if defined $count ? !$count : $! != $EINTR;
  }
  $bytes;
}

sub set_env(@assignments) {
  for (@assignments) {
    my ($name, $value) = split /=/, $_, 2;
    $ENV{$name} = $value;
  }
}

# Splits this process in two: the parent becomes the observer, and the child goes on as the launcher. Returns false if
# the kernel does not allow it.
sub observe($source, $hex, $watched, @directories) {
  return 0 if syscall($constant{process_vm_readv}, $$ + 0, 0, 0, 0, 0, 0) < 0;
  # The kernels that lack openat2 cannot let an observed call go on either.
  my ($path, $how) = ('/', "\0" x $constant{own_how_bytes});
  my $probe = syscall $constant{openat2}, 0, $path, $how, length $how;
  return 0 if $probe < 0;
  syscall $constant{close}, $probe;
  my $filter = pack 'H*', $hex;
  my $program = pack 'S x6 P', length($filter) / 8, $filter;
  my $flags = $SPEC_ALLOW | $NEW_LISTENER;
  my $fd = syscall $constant{seccomp}, $SECCOMP_SET_MODE_FILTER, $flags | $WAIT_KILLABLE_RECV, $program;
  my $is_killable = $fd >= 0;
  $fd = syscall $constant{seccomp}, $SECCOMP_SET_MODE_FILTER, $flags, $program if !$is_killable;
  return 0 if $fd < 0;
  open(my $listener, '+<&=', $fd) or die "cannot open the seccomp listener: $!\n";
  socketpair($observer, my $launcher, $AF_UNIX, $SOCK_STREAM, 0) or die "socketpair: $!\n";
  my $pid = fork // die "fork: $!\n";
  @observed = @directories;
  if (!$pid) {
    close $_ for $listener, $launcher;
    # This tells the observer the number of the first call.
    take_report(0);
    return 1;
  }
  close $observer;
  $0 = 'nightshift-observer';
  # The sandbox may hide the installation, so the observer comes as text.
  eval $source or die $@;    ## no critic (ProhibitStringyEval)
  chroot $root or die "cannot enter the view: $!\n" if $root;
  Observer::run([$listener, $launcher, $pid], \%constant, $is_killable, $watched, @directories);
  waitpid $pid, 0;
  exit($? & 127 ? 128 + ($? & 127) : $? >> 8);
}

# See has_forgotten_lookups in observer.pl.
sub canary { '.nightshift-canary' }

# The observer's next message, as a reply.
sub take_observed {
  my $header = take($observer, 5);
  my $message = $header . take($observer, unpack 'x N', $header);
  return $message if $message !~ /^a/;
  $has_report = 1;
  '';
}

# Returns the observer's messages up to its report. The last report of a command is asked for by an observed call.
sub take_report($goes_on) {
  if ($goes_on) {
    write_all($observer, pack 'Q C', 0, 0);
  } else {
    1 while syscall($constant{bind}, -1, 0, 0) && $! == $EINTR;
  }
  my ($messages, $message) = ('', '');
  $messages .= $message = take_observed() until $message =~ /^u/;
  $messages;
}

sub is_readable($handle) {
  vec(my $ready = '', fileno $handle, 1) = 1;
  select($ready, undef, undef, 0) != 0;
}

# The kernel ignores the upper half of a descriptor, where the mark for the observer's filter goes.
sub own_cwd { $constant{own_open} << 32 | $AT_FDCWD }

sub unlink_unobserved($path) {
  $observer ? syscall($constant{unlinkat}, own_cwd(), "$path", 0) == 0 : unlink $path;
}

sub remove(@paths) {
  for my $path (@paths) {
    next if unlink_unobserved($path) or $! == $ENOENT;
    remove(map { "$path/$_" } names($path));
    rmdir $path or die "cannot remove $path: $!\n";
  }
}

# Removes paths through an overlay. Returns the first one that is not gone from the upper layer, such as a whiteout.
sub undo($merged, $upper, @paths) {
  for (@paths) {
    my $is_removed = unlink_unobserved("$merged/$_") || rmdir "$merged/$_";
    return $_ if !$is_removed || lstat "$upper/$_";
  }
  '';
}

# Creates an entry of a checkpoint as the command would have. The source of a symlink is its target.
sub place($kind, $source, $path, $mode, $mtime) {
  if ($kind eq 'directory') {
    -d $path or mkdir $path or die "cannot create $path: $!\n";
    return;
  }
  remove($path);
  if ($kind eq 'symlink') {
    symlink $source, $path or die "cannot create $path: $!\n";
    return;
  }
  open(my $in, '<:raw', $source) or die "cannot read $source: $!\n";
  open(my $out, '>:raw', $path) or die "cannot create $path: $!\n";
  while (1) {
    my $count = read $in, my $bytes, 1 << 20;
    defined $count or die "cannot read $source: $!\n";
    last if !$count;
    print $out $bytes or die "cannot write $path: $!\n";
  }
  close $out or die "cannot write $path: $!\n";
  chmod $mode, $path;
  utime $mtime, $mtime, $path;
}

# The extended attributes of a file, each as the label, a name and a value in hex.
sub xattrs_of($path, $label) {
  my $size = syscall $LLISTXATTR, "$path", $xattr_buffer, length $xattr_buffer;
  my @names = split /\0/, substr $xattr_buffer, 0, $size < 0 ? 0 : $size;
  map {
    $size = syscall $constant{lgetxattr}, "$path", "$_", $xattr_buffer, length $xattr_buffer;
    $size < 0 ? () : ($label, $_, unpack 'H*', substr $xattr_buffer, 0, $size);
  } @names;
}

# Python's caches are large and never have any.
sub xattrs_below($root, $relative) {
  map {
    my $path = "$relative$_";
    my $is_searched = $_ ne '__pycache__' && lstat("$root/$path") && -d _;
    (xattrs_of("$root/$path", $path), $is_searched ? xattrs_below($root, "$path/") : ());
  } names("$root/$relative");
}

# The files that the running processes have open or mapped.
sub held {
  map {
    my $process = "/proc/$_";
    ((map { readlink("$process/fd/$_") // () } names("$process/fd")), slurp("$process/maps") =~ m{^[^/\n]*(/.*)}mg);
  } descendants();
}

sub children_cpu_ms {
  my @seconds = times;
  int(($seconds[2] + $seconds[3]) * 1000 + 0.5);
}

sub read_if_ready($pipes, $name, $ready) {
  return '' if !$pipes->{$name} || !vec $ready, fileno $pipes->{$name}, 1;
  my $size = sysread $pipes->{$name}, my $bytes, 65536;
  delete $pipes->{$name} if defined $size && !$size;
  $size ? $bytes : '';
}

# Output that was written before a frame is passed on before it, so that it counts for the right request.
sub forward($pipes, $ready) {
  my $frames = read_if_ready($pipes, 'f', $ready);
  while (length $frames) {
    vec($ready, fileno $_, 1) = 1 for values %$pipes;
    last if select($ready, undef, undef, 0) >= 0;
  }
  for my $name (qw(o e)) {
    my $bytes = read_if_ready($pipes, $name, $ready);
    reply($name, $bytes) if length $bytes;
    $has_report = 1 if length $bytes && $name eq 'e';
  }
  reply('f', $frames) if length $frames;
}

sub fail_start($code, $message) {
  print STDERR "$message\n";
  exit $code;
}

sub become_command($cwd, @argv) {
  chroot $root or fail_start(126, "cannot enter the view: $!") if $root;
  chdir $cwd or fail_start(126, "$cwd: $!");
  lstat "$_/" . canary() for @observed;
  syscall $constant{prlimit64}, 0, $_ + 0, $limits{$_}, 0 for keys %limits;
  {
    no warnings 'exec';
    exec { $argv[0] } @argv;
  }
  fail_start(126, "$argv[0]: $!") if $! != $ENOENT;
  fail_start(127, "$argv[0]: " . ($argv[0] =~ m{/} ? $! : 'command not found'));
}

sub run($cwd, $stdin, $variables, @argv) {
  my @env = splice @argv, 0, $variables;
  sysopen(my $in, $stdin, $constant{own_open} // 0) or die "cannot open $stdin: $!\n";
  pipe(my $out, my $child_out) or die "pipe: $!\n";
  pipe(my $err, my $child_err) or die "pipe: $!\n";
  my ($frames, $child_frames);
  pipe($frames, $child_frames) or die "pipe: $!\n" if $is_persistent;
  my $cpu_before = children_cpu_ms();
  $child = fork // die "fork: $!\n";
  if (!$child) {
    setpgrp;
    set_env(@env);
    open STDIN, '<&', $in;
    open STDOUT, '>&', $child_out;
    open STDERR, '>&', $child_err;
    if ($frames) {
      require POSIX;
      POSIX::dup2(fileno $child_frames, 4);
    }
    become_command($cwd, @argv);
  }
  close $_ for $child_out, $child_err, $child_frames // ();
  my %pipes = (o => $out, e => $err, $frames ? (f => $frames) : ());
  my ($status, $lingers);
  my $pause = 0.001;
  $killed = 0;
  while (1) {
    my $ready = '';
    vec($ready, fileno $_, 1) = 1 for \*STDIN, $observer // (), values %pipes;
    # A child that exits just before select does not interrupt it, hence the short pauses at the end.
    my $count = select $ready, undef, undef, %pipes || $pause > 0.1 ? 0.1 : ($pause *= 2);
    if ($count > 0) {
      forward(\%pipes, $ready);
      write_all(\*STDOUT, take_observed()) if $observer && vec $ready, fileno $observer, 1;
      serve() if vec $ready, 0, 1;
    }
    my $pid;
    while (($pid = waitpid -1, $WNOHANG) > 0) {
      $status = $? if $pid == $child;
    }
    next if !defined $status;
    last if !%pipes && !($reaps && ($pid == 0 || kill 0, -$child));
    if ($killed) {
      signal_all('KILL');
      last if $count == 0 && $pid != 0;
    }
    reply('b', '') if $count == 0 && !$lingers++;
  }
  $child = 0;
  # A command without observed calls has no report, unless its only one was interrupted, which it would complain of.
  my $report = $observer && ($has_report || $status || is_readable($observer)) ? take_report(0) : '';
  $has_report = 0;
  write_all(\*STDOUT, $report . pack 'a N/a*', 'x', join ' ', $status, children_cpu_ms() - $cpu_before);
}

my %requests = (
  run => \&run,
  signal => \&signal_all,
  remove => \&remove,
  place => \&place,
  ping => sub { reply('r', '') },
  pids => sub { reply('p', join ' ', descendants()) if $child },
  observe => sub (@settings) { reply('r', observe(@settings)) },
  report => sub {
    write_all(\*STDOUT, take_report(1)) if $observer;
    reply('r', '');
  },
  resume => sub ($id, $answer) { write_all($observer, pack 'Q C', $id, $answer) },
  limit => sub ($resource, $soft, $hard) { $limits{$resource} = pack 'q q', $soft, $hard },
  env => sub ($mask, $niceness, @assignments) {
    umask $mask;
    setpriority 0, 0, $niceness;
    %ENV = ();
    set_env(@assignments);
  },
  reap => sub {
    $reaps = 1;
    syscall $PRCTL, $PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0 if $PRCTL;
  },
  unshare => sub {
    syscall($UNSHARE, $CLONE_NEWNS) == 0 or die "unshare: $!\n";
    # Commands must not inherit the capabilities.
    syscall($PRCTL, $PR_CAP_AMBIENT, $PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0) == 0 or die "prctl: $!\n";
  },
  mount => sub ($type, $target, $flags, $options) {
    syscall($MOUNT, $type, $target, $type, $flags + 0, $options) == 0 or die "cannot mount $type on $target: $!\n";
  },
  umount => sub ($target) { syscall($UMOUNT, $target, $MNT_DETACH) == 0 or die "cannot unmount $target: $!\n" },
  xattrs_below => sub ($directory) { reply('r', join "\0", xattrs_below($directory, '')) },
  xattrs_of => sub ($path) { reply('r', join "\0", xattrs_of($path, '')) },
  try_mkdir => sub ($path) { mkdir $path },
  setxattr => sub ($path) {
    my ($name, $value) = ('user.nightshift', '1');
    syscall($LSETXATTR, $path, $name, $value, 1, 0) == 0 or die "the data directory has no extended attributes: $!\n";
  },
  whiteout => sub ($path) {
    syscall($constant{mknodat}, $AT_FDCWD, $path, $S_IFCHR, 0) == 0 or die "mknod $path: $!\n";
  },
  undo => sub (@layers_and_paths) { reply('r', undo(@layers_and_paths)) },
  chroot => sub ($path) { $root = $path },
  held => sub { reply('r', join "\0", held()) },
  read => sub ($path) { reply('r', slurp($path)) },
);

sub serve {
  my ($name, @fields) = split /\0/, take(\*STDIN, unpack 'N', take(\*STDIN, 4)), -1;
  $requests{$name}->(@fields);
}

serve() while 1;
