# Creates what the lines of dependent-lines.txt depend on without naming it: in the project, around it and in the home.
printf 'node_modules/\nlogs/\nlocal_settings.py\n*.bai\n' >.gitignore
mkdir -p logs node_modules/twice .config ../data ../include ../envs/one ~/datasets ~/.cache/feat ~/locales ~/.config/tool
echo 'needle one' >logs/a.log
echo 'RATE = 20' >local_settings.py
echo 'module.exports = x => 2 * x' >node_modules/twice/index.js
echo 'console.log(require("twice")(process.argv[2]))' >twice.js
echo 'SCALE=100' >.config/settings
echo '#define ANSWER 42' >../include/answer.h
printf '#include <stdio.h>\n#include "../include/answer.h"\nint main(void) { printf("%%d\\n", ANSWER); }\n' >answer.c
printf '@SQ\tSN:chr1\tLN:99\nr1\t0\tchr1\t5\t60\t4M\t*\t0\t0\tACGT\tIIII\n' | samtools view --no-PG -b -o ../data/x.bam
samtools index ../data/x.bam
ffmpeg -v error -f lavfi -i sine=duration=0.2 -bitexact ../data/tone.wav
sqlite3 ../data/t.db 'create table t(a, b); insert into t values (1, 2)'
echo 'home = /usr/bin' >../envs/one/pyvenv.cfg

printf 'apple\nfig\n' >~/words
printf '[tax]\nrate = 20\n' >~/.rates.ini
printf '.mode csv\n.headers on\n' >~/.sqliterc
echo 'def double: . * 2;' >~/.jq
echo 'factor=7' >~/.config/tool/config
touch ~/datasets/{a,b}.csv
echo cached >~/.cache/feat/1
printf '[user]\nname = Test\nemail = test@example.org\n[alias]\nlast = log -1 --format=%%s\n' >~/.gitconfig
echo 'machine example.org password none' >~/.netrc
echo 'for me' >~/diary
chmod 600 ~/diary
localedef -i en_US -f UTF-8 ~/locales/en_US.UTF-8
python3 -m venv --without-pip ~/venv
echo 'def triple(x): return 3 * x' >"$(echo ~/venv/lib/*/site-packages)/tripler.py"

git init -q ~/repository
echo one >~/repository/file
git -C ~/repository add file
git -C ~/repository commit -qm 'The first commit'
