# Runs a command as an experiment, to learn how it uses some files. It runs in a view whose changes are thrown away.
# Each file is replaced by a marker, and watched. The command is killed as soon as the answer is known.
#
# Arguments: "marker", the number of paths, the paths (relative), then the command. With "missing" in place of "marker",
# the files are only removed, to learn what the command writes into a new file. It prints a line for each path:
#
#   read            the command used the marker, or left it alone
#   overwritten     it replaced or removed the file without reading it
#   appended N HEX  it added N lines, which begin with these bytes, without reading the file
#   scratch         it replaced the file, and read it at some point after its first write
#   unknown         the command was killed before it came to this file
use strict;
use Fcntl;
use POSIX qw(WNOHANG uname);

my ($ACCESS, $MODIFY, $CLOSE_NOWRITE, $OPEN, $MOVE_SELF, $OVERFLOW) = (0x1, 0x2, 0x10, 0x20, 0x800, 0x4000);
my $EVENT_BYTES = 16;
my $POLL_SECONDS = 0.02;
my $MAX_SEARCHED_BYTES = 16 << 20;
my $OPENING_BYTES = 256;
my $LINE = "7319046528\n";
# Long, so that a file that has just been truncated is shorter.
my $MARKER = shift(@ARGV) eq 'marker' ? $LINE x 1500 : '';

my $count = shift;
my @files = map { { path => $_ } } splice @ARGV, 0, $count;
my %by_watch;

# The numbers of inotify_init1 and inotify_add_watch. Elsewhere only the access time tells of a read.
my ($system, undef, undef, undef, $machine) = uname;
my %SYSCALLS = (x86_64 => [294, 254], map { $_ => [26, 27] } qw(aarch64 riscv64 loongarch64));
my ($INIT, $ADD_WATCH) = $system eq 'Linux' ? @{ $SYSCALLS{$machine} || [] } : ();
my $fd = $INIT ? syscall $INIT, O_NONBLOCK : -1;
my $events;
open $events, '<&=', $fd if $fd >= 0;

# Refuses to follow a symlink, which in a copy of the directory may lead to the real file.
sub seed {
  my ($file) = @_;
  my $path = $file->{path};
  while ($path =~ m{/}g) {
    my $parent = substr $path, 0, pos($path) - 1;
    return if -l $parent;
    mkdir $parent;
  }
  my $mode = (lstat $path)[2];
  unlink $path;
  return !-e $path if !$MARKER;
  sysopen my $out, $path, O_WRONLY | O_CREAT | O_EXCL, 0600 | ($mode // 0) & 0777 or return;
  print $out $MARKER;
  close $out or return;
  utime 0, time, $path;
  $file->{inode} = (lstat $path)[1];
  my $mask = $ACCESS | $MODIFY | $CLOSE_NOWRITE | $OPEN | $MOVE_SELF;
  my $watch = $events ? syscall $ADD_WATCH, $fd, "$path", $mask : -1;
  $by_watch{$watch} = $file if $watch >= 0;
  $file->{is_watched} = $watch >= 0;
  1;
}

sub take_events {
  while ($events && sysread $events, my $bytes, 4096 * $EVENT_BYTES) {
    my @fields = unpack '(l L x8)*', $bytes;
    while (my ($watch, $mask) = splice @fields, 0, 2) {
      if ($mask & $OVERFLOW) { $_->{was_read} = 1 for @files }
      my $file = $by_watch{$watch} or next;
      $file->{was_opened} = 1 if $mask & $OPEN;
      $file->{was_written} = 1 if $mask & $MODIFY;
      next if !($mask & ($ACCESS | $CLOSE_NOWRITE | $MOVE_SELF));
      $file->{was_read} = 1;
      $file->{use} //= 'read' if !$file->{was_written};
    }
  }
}

# Looks at the files before their events, so that no read is missed that came before an overwrite.
sub observe {
  my @gone = grep {
    my ($inode, $size) = (lstat $_->{path})[1, 7];
    !defined $inode || $inode != $_->{inode} || $size < length $MARKER;
  } grep { !$_->{use} && $_->{is_watched} } @files;
  take_events();
  # A file that was opened and then removed may still be read.
  $_->{use} //= 'overwritten' for grep { !$_->{was_read} && ($_->{was_written} || !$_->{was_opened}) } @gone;
}

sub has_read { grep { $_->{use} eq 'read' } @files }

# For a file that the events have not decided by the time the command ends.
sub final_use {
  my ($file) = @_;
  my ($inode, $accessed) = (lstat $file->{path})[1, 8];
  my $was_read = $file->{is_watched} ? $file->{was_read} : $inode != $file->{inode} || $accessed > 0;
  open my $in, '<:raw', $file->{path} or return 'read';
  read $in, my $start, length $MARKER;
  if ($start ne $MARKER) {
    read $in, $start, $MAX_SEARCHED_BYTES, length $start;
    return index($start, $LINE) >= 0 ? 'read' : $was_read ? 'scratch' : 'overwritten';
  }
  return 'read' if $MARKER && $was_read || eof $in;
  read $in, my $opening, $OPENING_BYTES;
  my $lines = $opening =~ tr/\n//;
  while (read $in, my $bytes, 1 << 20) { $lines += $bytes =~ tr/\n// }
  "appended $lines " . unpack 'H*', $opening;
}

sub report { print map { ($_->{use} // 'unknown') . "\n" } @files; exit }

seed($_) or $_->{use} = 'read' for @files;
report() if has_read();

# Every process of the command inherits this pipe, which therefore ends with the last one in the background.
pipe my $is_running, my $inherited or die "pipe: $!\n";
fcntl $inherited, F_SETFD, 0;
my $child = fork // die "fork: $!\n";
if (!$child) {
  setpgrp;
  open STDOUT, '>', '/dev/null';
  open STDERR, '>', '/dev/null';
  { exec { $ARGV[0] } @ARGV }
  exit 127;
}
close $inherited;

my $has_exited;
while (1) {
  my $ready = '';
  vec($ready, fileno $_, 1) = 1 for grep { $_ } $events, $is_running;
  my $is_ready = select($ready, undef, undef, $POLL_SECONDS) > 0;
  undef $is_running if $is_ready && $is_running && vec $ready, fileno $is_running, 1;
  $has_exited ||= waitpid($child, WNOHANG) > 0;
  observe();
  if (has_read() || !grep { !$_->{use} } @files) {
    kill 'KILL', -$child, $has_exited ? () : $child;
    report();
  }
  last if $has_exited && !$is_running;
}
$_->{use} //= final_use($_) for @files;
report();
