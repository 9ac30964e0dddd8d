# Gives staged files their ACLs and extended attributes, which Node can neither read nor write. See xattrs.ts.
#
# Each line of input is a list of fields in hex: a file, the file whose attributes it inherits, and then names and
# values, where "-" removes the attribute. Each line of output is empty, or says what has failed.
use strict;
use warnings;
use feature 'signatures';
# They were experimental before Perl 5.36.
no warnings 'experimental::signatures';    ## no critic (ProhibitNoWarnings)

my ($LIST, $GET, $SET, $REMOVE) = map { $_ + 0 } @ARGV;
my $ACL = 'system.posix_acl_access';
my $buffer = "\0" x 65_536;

sub attributes_of($path) {
  my $size = syscall $LIST, "$path", $buffer, length $buffer;
  my @names = grep { $_ eq $ACL || /^user\./ } split /\0/, substr $buffer, 0, $size < 0 ? 0 : $size;
  my %attributes;
  for my $name (@names) {
    $size = syscall $GET, "$path", "$name", $buffer, length $buffer;
    die "$!\n" if $size < 0;
    $attributes{$name} = substr $buffer, 0, $size;
  }
  %attributes;
}

sub apply($path, $source, %changes) {
  my %wanted = (attributes_of($source), %changes);
  return if !%wanted;
  if (-d $source) {
    my %inherited = attributes_of("$source/..");
    die "a renamed directory would lose them\n" if grep { $wanted{$_} ne ($inherited{$_} // '') } keys %wanted;
    return;
  }
  # Attributes need write access, and an ACL changes the mode.
  my $mode = (stat $path)[2] & 07777;
  chmod $mode | 0200, $path;
  # The ACL comes last, because it may take that access away.
  for my $name (reverse sort keys %wanted) {
    my $value = $wanted{$name};
    if (defined $value) {
      syscall($SET, "$path", "$name", "$value", length $value, 0) == 0 or die "$!\n";
    } else {
      syscall $REMOVE, "$path", "$name";
    }
  }
  chmod $mode, $path;
}

while (my $line = readline STDIN) {
  chomp $line;
  my @fields = map { $_ eq '-' ? undef : pack 'H*', $_ } split / /, $line, -1;
  print eval { apply(@fields); 1 } ? "\n" : $@;
}
