# A persistent process that counts its starts in its checkpoint directory, and answers at the third.
open my $in, '<&=', 3 or die;
open my $out, '>&=', 4 or die;
sub frame { syswrite $out, pack('a Q>', $_[0], length $_[1]) . $_[1] }
frame('S', '');
while (sysread $in, my $request, 65536) {
  my $file = "$ENV{NIGHTSHIFT_CHECKPOINTS}/starts";
  open my $starts, '>>', $file or die "$file: $!";
  syswrite $starts, 'x';
  open my $log, '>>', 'log' or die "log: $!";
  syswrite $log, -s $file;
  close $log;
  exit 85 if -s $file < 3;
  frame('R', -s $file);
  frame('E', '');
}
