import type { ProcessRequest } from '../../src/model/command.ts'

/** A persistent process whose calls are lines of Perl. `slurp` and `list` report their paths; plain `open` does not. */
const SCRIPT = String.raw`
open my $in, '<&=', 3 or die; open my $out, '>&=', 4 or die;
select $out; $| = 1; select STDOUT; $| = 1;
my %paths;
sub put { print $out pack 'a Q>/a*', @_ }
sub get { read $in, my $header, 9 or exit; read $in, my $payload, unpack 'x Q>', $header; $payload }
sub value { put('V', $_[0]); get() }
sub slurp { $paths{$_[0]} = -e $_[0] ? 'present' : 'missing'; open my $f, '<', $_[0] or return 'none'; join '', <$f> }
sub list { $paths{$_[0]} = 'listed'; opendir my $dir, $_[0]; join ' ', sort grep /\w/, readdir $dir }
sub append { open my $f, '>>', $_[0] or die; print $f $_[1] }
put('S', '');
while (1) {
  my ($skip, $end, $data) = unpack 'N N a*', get();
  my ($error, @calls) = ('', split /\n/, $data);
  %paths = ();
  splice @calls, $end if $end < @calls;
  for my $call (@calls[$skip .. $#calls]) { put('R', eval $call // 'died'); $error = '"error": "died",' if $@ }
  put('E', qq({$error "paths": {) . join(',', map { qq("$_": "$paths{$_}") } keys %paths) . '}}');
}`

export const PERL_RUNNER = { argv: ['perl', '-e', SCRIPT] }

export const perlRequest = (seq: number, ...calls: readonly string[]): ProcessRequest => ({
  seq,
  data: btoa(calls.join('\n')),
  values: calls.flatMap(call => call.match(/[0-9a-f]{64}/g) ?? [])
})

export function replyTexts(frames: Buffer): string[] {
  const texts: string[] = []
  for (let at = 0; at < frames.length;) {
    const end = at + 9 + Number(frames.readBigUInt64BE(at + 1))
    texts.push(frames.toString('latin1', at + 9, end))
    at = end
  }
  return texts
}
