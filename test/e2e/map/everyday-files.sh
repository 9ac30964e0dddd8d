# Creates what the lines of everyday-lines.txt work on. They run in project/.
mkdir -p project/{in,out,odd,lib,runs/{1,2,3}} reference results bin
printf 'apple\ncherry\n' >reference/words
printf '#!/bin/sh\necho "tool $1"\n' >bin/mytool
chmod +x bin/mytool
cd project
printf 'pear\napple\nfig\n' >in/a.txt
printf 'cherry\napple\n' >in/b.txt
printf 'plum\n' >in/c.txt
touch -d '2020-02-03 04:05:06 UTC' in/*
for name in 'two words' "it's" 'ü🌙' '$(x)' 'a;b' $'new\nline' '{}'; do echo "$name" >"odd/$name.txt"; done
for i in 1 2 3; do echo "rate=$i" >runs/$i/params; done
seq 1000 >numbers
printf 'a\n\nc\n' >gaps
printf 'name,city\nAda,London\nBo,"New York"\n' >people.csv
printf 'a\t1\nb\t2\n' >pairs.tsv
printf '>one\nAC\nGT\n>two\nTT\n>three\nGG\n' >genes.fa
printf 'echo one\nwc -l < numbers\nsort in/a.txt > out/sorted\n' >commands
echo earlier >history.log
echo secret >private
chmod 600 private
echo 'RATE=3' >.env
ln -s in/a.txt link
ln -s ../results scratch
printf '#!/bin/sh\n. lib/common.sh\nshout <"$1"\n' >shout.sh
chmod +x shout.sh
echo 'shout() { tr a-z A-Z; }' >lib/common.sh
echo 'def square(x): return x * x' >lib/maths.py
echo '{"offset": 5}' >config.json
printf 'import json, sys\nfrom lib.maths import square\nprint(square(int(sys.argv[1])) + json.load(open("config.json"))["offset"])\n' >calc.py
mkdir -p tree/empty
echo leaf >tree/leaf
ln -s leaf tree/alias
tar cf tree.tar tree
rm -r tree
seq 5 | gzip >five.gz
cat >reaper.pl <<'END'
$SIG{CHLD} = sub { 1 while waitpid(-1, 1) > 0 };
mkdir $ARGV[0];
for (1 .. 200) { fork or exit; open my $file, '>', "$ARGV[0]/$_" or print "open: $!\n" }
END
cat >ticker.py <<'END'
import os, signal, sys
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.0005, 0.0005)
os.mkdir(sys.argv[1])
os.chdir(sys.argv[1])
for i in range(200):
    os.mkdir("new")
    open("new/file", "w").close()
    os.unlink("new/file")
    os.replace("new", str(i))
signal.setitimer(signal.ITIMER_REAL, 0)
END
