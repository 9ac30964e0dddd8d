# Mounts a FUSE file system in the current namespace, and relays its messages, which Node can neither mount nor poll.
# Requests go to standard output and replies come from standard input. It ends when its input closes.
use strict;
use warnings;
use feature 'signatures';
# They were experimental before Perl 5.36.
no warnings 'experimental::signatures';

my ($MOUNT, $target, $flags) = @ARGV;
my ($O_RDWR_NONBLOCK, $ENODEV, $EINTR, $ENOTTY, $FUSE_IOCTL) = (2 | 0x800, 19, 4, 25, 39);
$0 = 'nightshift-files';

# The worker's database leaves its descriptors open across exec.
opendir my $fds, '/dev/fd';
for my $fd (grep { /^\d+$/ && $_ > 3 && $_ != fileno $fds } readdir $fds) {
  open(my $file, '<&=', $fd) or next;
  close $file;
}

sysopen my $fuse, '/dev/fuse', $O_RDWR_NONBLOCK or die "cannot open /dev/fuse: $!\n";
my ($type, $options) = ('fuse', 'rootmode=40000,user_id=0,group_id=0,allow_other,fd=' . fileno $fuse);
syscall($MOUNT, $type, $target, $type, $flags + 0, $options) == 0 or die "cannot mount a FUSE file system: $!\n";

# Passes on the complete messages that can be read now, and returns their number.
sub relay($from, $unread) {
  my $size = sysread $from, $$unread, 1 << 20, length $$unread;
  exit if defined $size ? !$size : $! != $EINTR;
  my $count = 0;
  while (length $$unread >= 4 && (my $length = unpack 'L', $$unread) <= length $$unread) {
    # It fails for a request whose process is gone, and for an entry that the kernel has not cached.
    syswrite $fuse, $$unread, $length;
    substr $$unread, 0, $length, '';
    $count++;
  }
  $count;
}

# An invalidation waits for pending requests, so it needs a process of its own. Each is confirmed with one byte.
open my $invalidations, '+<&=', 3 or die "no descriptor 3: $!\n";
my $unread = '';
if (!(fork // die "fork: $!\n")) {
  close STDIN;
  close STDOUT;
  syswrite $invalidations, '.' x relay($invalidations, \$unread) while 1;
}
close $invalidations;

my $request;
while (1) {
  my $ready = '';
  vec($ready, fileno $_, 1) = 1 for \*STDIN, $fuse;
  next if select($ready, undef, undef, undef) < 1;
  relay(\*STDIN, \$unread) if vec $ready, 0, 1;
  next if !vec $ready, fileno $fuse, 1;
  my $size = sysread $fuse, $request, 1 << 17;
  exit if !defined $size && $! == $ENODEV;
  next if !$size;
  # Python asks of each file whether it is a terminal. With ENOSYS, early 5.15 kernels fail to copy a file up.
  my ($opcode, $unique) = unpack 'x4 L a8', $request;
  if ($opcode == $FUSE_IOCTL) {
    syswrite $fuse, pack 'L l a8', 16, -$ENOTTY, $unique;
    next;
  }
  my $sent = 0;
  $sent += syswrite(STDOUT, $request, $size - $sent, $sent) // exit while $sent < $size;
}
