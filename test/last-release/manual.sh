# Scripts that follow the manual of the last release, each under a "## " heading.

## a first job, and its receipt
nightshift app new hello >/dev/null
seq 1000 >numbers.txt
nightshift job run --app hello --partitioner lines --param partitioner.count=500 --input numbers.txt --out result \
  --local-cluster 1 >/dev/null; status
nightshift app validate hello >/dev/null; status

## errors have codes and exit statuses
nightshift app validate nowhere --output json | jq -r .error.code
nightshift job run --no-such-flag; status
echo '{}' >receipt.json
nightshift receipt verify receipt.json >/dev/null; status

## files, lines, rows and grids
mkdir in; echo one >in/a.txt; echo two >'in/b c.txt'
nightshift map 'in/*.txt' -- cp {} {/.}.out; status; show
printf 'x\n\ny\n' | nightshift map --lines - -- echo {#} {}
printf 'name,city\nAnn,Rome\n' >people.csv
nightshift map --rows people.csv -- echo {city} {name}
nightshift map --grid size=s,l --grid seed=1,2 --tag -- echo {size}-{seed}

## a replaced file is kept
echo mine >a.out
nightshift map -- 'echo new > {}.out' ::: a; status; show

## a failure, and resuming
echo ok >a; echo no >b
nightshift map a b -- grep ok {}; status
echo ok too >b
nightshift map --resume-failed a b -- grep ok {}; status

## --results names a directory, whatever its extension
for name in out.json run.csv; do nightshift map --results $name -- echo {} ::: a; status; cat $name/1/a/stdout; done

## awk's braces beside a column of that name
printf 'Name,Print\nAnn,7\n' >q.csv
nightshift map --rows q.csv -- "echo {Name} | awk '{print}'"
nightshift map --rows q.csv -- "echo {Name} | awk '{name}END{print NR}'"
echo hello >Ann
nightshift map --rows q.csv -- awk '{print}' {Name}

## a symlink that leaves the input is refused for untrusted workers
mkdir data; echo secret >key; echo public >data/a; ln -s ../key data/b
nightshift app new hello >/dev/null
nightshift coordinator --data ~/public --listen /ip4/127.0.0.1/tcp/0 --no-mdns --no-dht --no-containers >ready 2>&1 &
until grep -q API ready || ! kill -0 $!; do sleep 0.2; done
nightshift job run --data ~/public --app hello --input data --detach --output json | jq -r .error.code
kill $!; wait

## a map job has results and a receipt
nightshift map -- 'echo {} > {}.o' ::: 1
nightshift job get "$(last_job)" --out got >/dev/null; status
nightshift receipt verify got/receipt.json >/dev/null; status

## a partitioned job
nightshift app new hello >/dev/null
seq 1000 >numbers.txt
nightshift job run --app hello --partitioner lines --param partitioner.count=250 --input numbers.txt --out result >/dev/null
status; jq -c '[.lines, .words, .counts["7"]]' result/total.json

## commands see the directory and the environment
echo 3 >factor; export UNIT=kg
nightshift map 'echo $(({} * $(cat factor))) $UNIT' ::: 1 2
TZ=Asia/Tokyo nightshift map 'date -d @{} +%H' ::: 0

## removed and replaced files are kept, unless --overwrite
echo a >a.log; echo b >b.log; echo one >c.txt
nightshift map gzip -n ::: a.log; status
nightshift map --overwrite gzip -n ::: b.log; status
nightshift map sed -i s/one/two/ ::: c.txt; status
ls; cat c.txt c.txt.old

## appends are joined in input order, and every version of a file is kept
nightshift map 'echo {} >> all' ::: 1 2 3; status
nightshift map 'echo {} > same' ::: x y; status
cat all; cat same* | sort

## a failed command runs twice, and fails the job
nightshift map --joblog log 'test {} = a' ::: a b; status
id=$(last_job)
nightshift job wait "$id" >/dev/null; status
nightshift job describe "$id" --output json | jq -r .state
nightshift job tasks "$id" --output json | jq -c '[.tasks[].chunk] | sort'
cut -f 1,7 log | sort
nightshift map --halt now,success=1 -j1 'test {} = a' ::: a b; status
nightshift map --timeout 1 --retries 1 sleep ::: 30; status

## lists are read as by GNU parallel
nightshift map echo {1}{2} ::: a b c :::+ 1 2
nightshift map --link --dry-run echo {1}{2} ::: a b c ::: 1 2
printf 'a\n\nb\n' >list
nightshift map -a list echo '[{}]'
echo 'a , b' | nightshift map --colsep , echo '[{1}][{2}]'
nightshift map echo </dev/null; status
nightshift map -n 2 echo ::: 1 2 3
nightshift map --plus echo '{%.gz}' '{##}' ::: a.gz
seq 10 | nightshift map --pipe -N 5 wc -l
echo 'echo run' | nightshift map

## a column matches in any case
printf 'Name,City\nAnn,Rome\n' >q.csv
nightshift map --rows q.csv -- echo {name} {CITY}
nightshift map --rows q.csv -- 'echo {name} > {city}.txt'; cat Rome.txt

## outside inputs keep their paths, and other writes fail
mkdir photos work other; echo cat >photos/cat.jpg; cd work
nightshift map '../photos/*.jpg' -- cp {} {.}.webp; status
echo 'echo x > ../other/$1' >go.sh
nightshift map sh go.sh ::: a; status
nightshift map --write ../other sh go.sh ::: b; status
cd ..; ls photos other

## --resume reruns what changed
echo 1 >a; echo 2 >b
nightshift map 'cat {} | tee {}.out' ::: a b
echo 3 >b
nightshift map --resume 'cat {} | tee {}.out' ::: a b; show

## --in-place and --isolated
nightshift map --in-place -j1 'echo {} >> all; wc -l < all' ::: a b
nightshift map --isolated 'ls; : {}' ::: x; status

## engines cut and join
seq 10 >numbers.txt
printf 'k,v\nb,1\na,2\nb,3\n' >table.csv
nightshift engine test lines --input numbers.txt --param count=4 --out lines >/dev/null
nightshift engine test rows --input table.csv --param count=2 --out rows >/dev/null
find lines rows -name 'data_*' | sort | xargs tail -n +1

## grey tiles stay grey
python3 -c 'from PIL import Image; Image.linear_gradient("L").save("grey.png")'
nightshift engine test tiles --input grey.png --out chunks >/dev/null
python3 -c 'import glob; from PIL import Image; print(Image.open(glob.glob("chunks/**/data_0*", recursive=True)[0]).mode)'

## map from a program
cat >run.mjs <<END
import { connect } from '$INSTALLATION/dist/index.js'
const nightshift = await connect()
const { succeeded, results } = await nightshift.map({ command: ['echo', '{}'], values: [1, 2] })
console.log(succeeded, results.map(result => result.stdout))
END
node run.mjs

## a global that a sweep resets is fresh
cat >sweep.py <<END
import nightshift
def price(x):
    global N
    N += 1
    return MEMO.setdefault(x, x * RATE), N
with nightshift.Executor(1) as pool:
    for RATE in 1, 2, 3:
        MEMO = {}
        N = 0
        print(pool.submit(price, 10).result())
END
with_executor sweep.py

## a counter loses no update
echo 0 >count
nightshift map --overwrite 'n=$(cat count); sleep 0.2; echo $((n + {})) >count' ::: 1 2 3 4; status
cat count

## a header is written once, and first
nightshift map '[ -s all.csv ] || echo name >>all.csv; echo {} >>all.csv' ::: a b c d; status
head -n 1 all.csv; tail -n +2 all.csv | sort

## a script's log is joined in input order
echo 'sleep 0.$((4 - $1)); echo "did $1" >>run.txt' >go.sh
nightshift map sh go.sh ::: 1 2 3; status
cat run.txt

## commands fill one database and one archive
sqlite3 all.db 'create table t (n)'
nightshift map --overwrite 'sqlite3 all.db "insert into t values ({})"' ::: 1 2 3 4; status
nightshift map --overwrite --network 'sqlite3 all.db "insert into t values ({})"' ::: 5 6 7; status
sqlite3 all.db 'select n from t order by n'
touch a b c
nightshift map --overwrite tar rf all.tar ::: a b c; status
tar tf all.tar | sort

## a detached job can be attached, and followed by another
first=$(nightshift map --detach 'echo {} | tee {}.txt' ::: a b)
second=$(nightshift map --detach --after "$first" '*.txt' -- 'tr a-z A-Z <{}')
nightshift job attach "$first"; status
nightshift job attach "$second"; status

## job retry runs the failed commands
nightshift map --retries 1 'test {} = a -o -e ready && echo {} >{}.out' ::: a b; status
touch ready
nightshift job retry "$(last_job)" >/dev/null; status
cat ./*.out

## --retry-failed reads the job log
nightshift map --retries 1 --joblog log 'test {} = a -o -e ready && echo {}' ::: a b; status
touch ready
nightshift map --retry-failed --joblog log; status

## exit code 85 continues from a checkpoint
nightshift map --checkpoint '*.ckpt' 'echo x >>{}.ckpt; [ $(wc -l <{}.ckpt) = 3 ] || exit 85; echo {} done' ::: a; status
cat a.ckpt

## a timeout discards the changes
nightshift map --timeout 1 --retries 1 'echo x >{}; sleep 30' ::: a; status
ls

## an app takes the output of a map
nightshift app new hello >/dev/null
words=$(nightshift map --detach 'echo {} {} >{}.txt' ::: one two)
nightshift job run --app hello --input "job:$words" --out result >/dev/null; status
jq -S . result/total.json

## the scaffold counts words with its own template
nightshift app new words >/dev/null
printf 'a b\nb c c\n' >in.txt
nightshift job run --app words --input in.txt --param app.min_length=1 --out result >/dev/null; status
jq -cS . result/total.json

## the scaffolds declare how their results are compared
nightshift app new one >/dev/null; nightshift app new two --platform docker >/dev/null
nightshift app new three --platform host >/dev/null
jq -cS '[.determinism, .platform_config]' one/manifest.json two/manifest.json three/manifest.json

## a scaffolded partitioner and assembler run
nightshift app new words >/dev/null
nightshift engine new cut --type partitioner >/dev/null; nightshift engine new glue --type assembler >/dev/null
seq 5 >in.txt
nightshift job run --app words --partitioner ./cut --assembler ./glue --param partitioner.lines=2 --input in.txt \
  --out result --output json | jq -c '[.state, .chunks.done]'

## a copy of the logs example reads a log
nightshift app new mine --like logs >/dev/null
echo '10.0.0.1 - - [01/Jan/2020:10:00:00 +0000] "GET /a HTTP/1.1" 404 12 "-" "x"' >access.log
nightshift app test mine --input access.log --out result >/dev/null; status
find result -type f -name '*.json' ! -name '.*' | sort | xargs jq -cS .

## replicate gives each copy its number and seed, whatever the app declares
mkdir -p seeds/app
echo '{"name": "seeds", "version": "1.0", "entrypoint": "main.sh", "platform": "host", "ignores_position": true}' >seeds/manifest.json
echo 'echo "$CHUNK_NUMBER $CHUNK_SEED" >"$TASK_RESULTS_DIR/out.txt"' >seeds/app/main.sh
echo x | nightshift job run --app seeds --partitioner replicate --param partitioner.n=3 --assembler concat --seed 7 \
  --input - --out result >/dev/null; status
cat result/*

## an app that ignores its position sees none
mkdir -p blind/app
echo '{"name": "blind", "version": "1.0", "entrypoint": "main.sh", "platform": "host", "ignores_position": true}' >blind/manifest.json
echo 'echo "${CHUNK_NUMBER-none} $(cat "$TASK_DIR/data.bin")" >"$TASK_RESULTS_DIR/out.txt"' >blind/app/main.sh
seq 2 | nightshift job run --app blind --partitioner lines --param partitioner.count=1 --assembler concat --input - \
  --out result >/dev/null; status
cat result/*

## a script runs although its interpreter line names a missing program
mkdir -p odd/app
echo '{"name": "odd", "version": "1.0", "entrypoint": "main.sh", "platform": "host"}' >odd/manifest.json
printf '#!/no/such/shell\necho ran >"$TASK_RESULTS_DIR/out.txt"\n' >odd/app/main.sh
echo x | nightshift app test odd --input - --out result >/dev/null; status
find result -name out.txt | xargs cat

## --reuse runs only the changed chunks
nightshift app new words >/dev/null
printf 'a\nb\nc\n' >in.txt
options='--partitioner lines --param partitioner.count=1 --assembler sum --input in.txt --output json'
first=$(nightshift job run --app words $options --out first | jq -r .id)
printf 'a\nb b\nc\n' >in.txt
nightshift job run --app words $options --reuse "$first" --out second | jq -c '[.state, .reuse.chunks]'
jq -cS . second/total.json

## a job with a tolerance has a receipt that verifies
nightshift app new words >/dev/null
id=$(echo a b | nightshift job run --app words --input - --tolerance 0.001 --out result --output json | jq -r .id)
nightshift job get "$id" --out got >/dev/null
nightshift receipt verify got/receipt.json >/dev/null; status

## a tolerance is refused for an app that cannot be compared
nightshift app new words >/dev/null
jq '.determinism = "none"' words/manifest.json >changed; mv changed words/manifest.json
echo a | nightshift job run --app words --input - --tolerance 0.1 --output json | jq -r .error.code

## an ignored file stays out of the output
mkdir -p noisy/app
echo '{"name": "noisy", "version": "1.0", "entrypoint": "main.sh", "platform": "host", "determinism": "fuzzy",
  "compare": {"*.log": {"ignore": true}, "*.csv": {"tolerance": 1e-6}}}' >noisy/manifest.json
echo 'cd "$TASK_RESULTS_DIR"; echo 1.5 >a.csv; date +%N >run.log' >noisy/app/main.sh
echo x | nightshift job run --app noisy --input - --out result >/dev/null; status
ls result
echo x | nightshift app test noisy --input - --repeat 2 >/dev/null; status

## app test fails an app whose runs differ
mkdir -p noisy/app
echo '{"name": "noisy", "version": "1.0", "entrypoint": "main.sh", "platform": "host", "determinism": "bitwise"}' >noisy/manifest.json
echo 'date +%N >"$TASK_RESULTS_DIR/a.txt"' >noisy/app/main.sh
echo x | nightshift app test noisy --input - --repeat 2 >/dev/null; status

## a job with one failing chunk fails, unless it may be partial
mkdir -p picky/app
echo '{"name": "picky", "version": "1.0", "entrypoint": "main.sh", "platform": "host"}' >picky/manifest.json
echo 'grep -v 1 "$TASK_DIR/data.bin" >"$TASK_RESULTS_DIR/out.txt"' >picky/app/main.sh
seq 3 >in.txt
nightshift job run --app picky --partitioner lines --param partitioner.count=1 --assembler concat --input in.txt \
  --retries 0 >/dev/null; status
nightshift job retry "$(last_job)" --allow-partial --out result >/dev/null; status
cat result/*

## a waiting job can be paused, updated, resumed and aborted
mkdir -p large/app
echo '{"name": "large", "version": "1.0", "entrypoint": "main.sh", "platform": "host", "determinism": "bitwise"}' >large/manifest.json
echo 'sleep 600' >large/app/main.sh
id=$(echo x | nightshift job run --app large --input - --id-only)
nightshift job pause "$id" >/dev/null; status
nightshift job update "$id" --task-timeout 700 --tolerance 0.01 >/dev/null; status
nightshift job resume "$id" >/dev/null; status
nightshift job abort "$id" >/dev/null
nightshift job describe "$id" --output json | jq -c '[.state, [.history[].action]]'

## a lock holds across commands
mkdir once
nightshift map --network --overwrite 'flock lock sh -c "[ -e once/done ] || { echo set up; touch once/done; }"; : {}' ::: 1 2 3 4; status

## a command that is not observed runs too
NIGHTSHIFT_OBSERVE=off nightshift map 'echo {} >{}.txt' ::: a b; status
cat a.txt b.txt

## replaced and removed files are kept when the job has ended
echo old >a.txt; echo old >b.txt; echo gone >a.tmp; echo gone >b.tmp
nightshift map 'echo new >{}.txt; rm {}.tmp' ::: a b; status
show

## commands inherit the limit of open files
ulimit -n 200
nightshift map 'ulimit -n; : {}' ::: a; status

## a directory can be renamed
mkdir a b done; echo 1 >a/f; echo 2 >b/f
nightshift map --overwrite 'mv {} done/{}' ::: a b; status
show

## isolated commands return their exit codes and both streams
nightshift map --isolated --retries 1 --joblog log 'echo out {}; echo err {} >&2; exit {}' ::: 0 7 139 2>err; status
grep '^err' err
cut -f 1,7,8 log | sort

## an isolated command that is killed by a signal fails alone
nightshift map --isolated --chunk 3 --retries 1 --joblog log 'echo {}; [ {} != b ] || kill -SEGV $$' ::: a b c; status
cut -f 1,7,8 log | sort

## map with --trust open runs on own machines, with or without a tolerance
nightshift map --trust open 'echo {}; date +%N >&2' ::: a b 2>/dev/null; status
nightshift map --trust open --tolerance 0.001 'echo {}.5' ::: 1 2; status

## comparison rules accept rounding, and reject what they do not cover
mkdir -p noisy/app
echo 'printf "id,x\n1,1.00000%s\n" "$(date +%N)" >"$TASK_RESULTS_DIR/a.csv"' >noisy/app/main.sh
for rule in '{}' '{"relative": 1e-4}' '{"absolute": 1e-15}' '{"absolute": 1e-15, "columns": {"x": {"absolute": 1e-4}}}'; do
  jq -n --argjson rule "$rule" '{name: "noisy", version: "1.0", entrypoint: "main.sh", platform: "host",
    determinism: "fuzzy", compare: {"*.csv": $rule}}' >noisy/manifest.json
  echo x | nightshift app test noisy --input - --repeat 2 >/dev/null; status
done

## a file is compared through a command, and delivered whole
mkdir -p stamped/app
echo 'printf "# %s\n42\n" "$(date +%N)" >"$TASK_RESULTS_DIR/a.tbl"' >stamped/app/main.sh
for through in "grep -av '^#' {}" 'cat {}'; do
  jq -n --arg through "$through" '{name: "stamped", version: "1.0", entrypoint: "main.sh", platform: "host",
    determinism: "fuzzy", compare: {"*.tbl": {through: $through}}}' >stamped/manifest.json
  echo x | nightshift app test stamped --input - --repeat 2 >/dev/null; status
done
echo x | nightshift job run --app stamped --input - --compare-through '*.tbl=tail -1 {}' --out result >/dev/null; status
sed 's/^# [0-9]*$/# stamp/' result/a.tbl

## archives are compared by their members
mkdir -p packed/app
echo '{"name": "packed", "version": "1.0", "entrypoint": "main.sh", "platform": "host", "determinism": "fuzzy"}' >packed/manifest.json
echo 'cd /tmp; echo 1 >a; touch -d "@$(date +1%N)" a; tar -czf "$TASK_RESULTS_DIR/a.tar.gz" a' >packed/app/main.sh
echo x | nightshift app test packed --input - --repeat 2 >/dev/null; status

## a job takes rules and a determinism, and its receipt verifies
nightshift app new words >/dev/null
id=$(echo a b | nightshift job run --app words --input - --compare '{"*.json": {"relative": 1e-9}}' --determinism fuzzy \
  --out result --output json | jq -r .id)
nightshift job describe "$id" --output json | jq -c '.settings | [.compare["*.json"].relative == 1e-9, .determinism]'
nightshift job get "$id" --out got >/dev/null
nightshift receipt verify got/receipt.json >/dev/null; status
echo a | nightshift job run --app words --input - --compare '{"*.json": {"relative": "a"}}' 2>/dev/null; status

## job update adds rules to those that a job has
mkdir -p large/app
echo '{"name": "large", "version": "1.0", "entrypoint": "main.sh", "platform": "host", "determinism": "bitwise"}' >large/manifest.json
echo 'sleep 600' >large/app/main.sh
id=$(echo x | nightshift job run --app large --input - --tolerance 0 --compare '{"*.log": {"ignore": true}}' --id-only)
nightshift job update "$id" --compare '{"*.csv": {"absolute": 0.5}}' >/dev/null; status
nightshift job describe "$id" --output json | jq -cS '.settings | {compare, tolerance}'
nightshift job abort "$id" >/dev/null

## map takes comparison rules
nightshift map --trust open --compare '{"*.csv": {"relative": 1e-6}}' 'echo {}.5 >{}.csv' ::: 1 2; status
cat 1.csv 2.csv

## an app follows its image's variables, user, volume and directory
busybox_image localhost/follow:1 '{"Env": ["PATH=/bin", "TZ=JST-9", "LANG=de_DE.UTF-8", "OMP_NUM_THREADS=16", "GREETING=hi"],
  "User": "ada", "WorkingDir": "/data", "Volumes": {"/data": {}}}'
mkdir -p follow/app
echo '{"name": "follow", "version": "1.0", "entrypoint": "main.sh", "platform": "docker",
  "platform_config": {"container": "localhost/follow:1"}}' >follow/manifest.json
echo '{ date -d @86399 +%F; echo "$LANG $OMP_NUM_THREADS $GREETING $HOME"; id -un; pwd; echo more >>seed; cat seed; } \
  >"$TASK_RESULTS_DIR/out.txt"' >follow/app/main.sh
echo x | nightshift job run --app follow --input - --out result >/dev/null; status
cat result/out.txt
touch follow/app/beside
echo 'pwd >"$TASK_RESULTS_DIR/out.txt"' >follow/app/main.sh
echo x | nightshift job run --app follow --input - --out second >/dev/null; status
cat second/out.txt

## a script runs by its interpreter line
mkdir -p bashful/app
echo '{"name": "bashful", "version": "1.0", "entrypoint": "main.sh", "platform": "host"}' >bashful/manifest.json
printf '#!/bin/bash\nwords=(a b c); echo "${words[1]}" >"$TASK_RESULTS_DIR/out.txt"\n' >bashful/app/main.sh
echo x | nightshift job run --app bashful --input - --out result >/dev/null; status
cat result/out.txt

## map runs in an image on untrusted workers without a manifest
busybox_image localhost/plain:1 '{"Env": ["PATH=/bin"]}'
echo b >a.txt
nightshift map --image localhost/plain:1 --trust open 'cat {} /data/seed >{}.out' ::: a.txt; status
cat a.txt.out

## the public page shows what the lab chooses
with_lab
nightshift app new words >/dev/null
id=$(echo a b | nightshift job run --data lab --trust local --app words --input - --out result --output json | jq -r .id)
nightshift invite --data lab --web >/dev/null; status
echo 'We count *words*.' >about.md
nightshift page about about.md --data lab >/dev/null; status
nightshift page show "$id" --title 'Counting words' --data lab >/dev/null; status
nightshift page hide Mallory --data lab >/dev/null; status
nightshift page allow 203.0.113.7 --data lab >/dev/null; status
nightshift page --data lab --output json | jq -c '[.about, .hidden, .allowed, .jobs[].title]'
curl -s http://127.0.0.1:14600/lab.json | jq -c '.jobs[] | [.title, .state, .done, .total]'
curl -s -o /dev/null -w '%{http_code} %{content_type}\n' http://127.0.0.1:14600/

## a direct job reads and writes its bucket, and leaves no staging keys
with_lab; with_bucket
echo one | in_bucket rcat s3:data/in/a.txt; echo two | in_bucket rcat s3:data/in/b.txt
mkdir -p upper/app
echo '{"name": "upper", "version": "1.0", "entrypoint": "main.sh", "platform": "host"}' >upper/manifest.json
echo 'tr a-z A-Z <"$TASK_DIR/data.bin" >"$TASK_RESULTS_DIR/out.txt"' >upper/app/main.sh
options='--data lab --trust local --app upper --input s3://data/in/ --secret bucket --direct --output json'
nightshift job run $options --out s3://data/out/ | jq -c '[.state, .chunks.done, .direct.writers]'
in_bucket copy s3:data/out out; (cd out && show)
nightshift job run $options --out local | jq -r .error.code
nightshift job run $options --out s3://data/other/ --assembler concat | jq -r .error.code

## an open job takes chunks from the shell
mkdir -p upper/app trials; echo one >trials/a.json; echo two >trials/b.json
echo '{"name": "upper", "version": "1.0", "entrypoint": "main.sh", "platform": "host"}' >upper/manifest.json
echo 'tr a-z A-Z <"$TASK_DIR/data.bin" >"$TASK_RESULTS_DIR/score"' >upper/app/main.sh
id=$(nightshift job run --open --app upper --id-only)
nightshift job add "$id" trials/*.json >/dev/null; status
nightshift job close "$id" >/dev/null; status
nightshift job results "$id" --follow | jq -c '[.key, .kind]' | sort

## an open job takes chunks from Python
mkdir -p double/app
echo '{"name": "double", "version": "1.0", "entrypoint": "main.sh", "platform": "host"}' >double/manifest.json
echo 'echo $((2 * $(cat "$TASK_DIR/data.bin"))) >"$TASK_RESULTS_DIR/score"' >double/app/main.sh
cat >loop.py <<END
import nightshift
with nightshift.connect().open("./double", name="doubling") as job:
    value = "1"
    for step in range(3):
        job.add(value, key=str(step))
        result = job.next()
        value = result.file("score").text().strip()
        print(result.kind, result.key, value)
    job.finish()
END
with_executor loop.py

## results are named after their inputs
mkdir -p upper/app in; echo one >in/a.txt; echo two >in/b.txt
echo '{"name": "upper", "version": "1.0", "entrypoint": "main.sh", "platform": "host"}' >upper/manifest.json
echo 'tr a-z A-Z <"$TASK_DIR/data.bin" >"$TASK_RESULTS_DIR/out.txt"' >upper/app/main.sh
nightshift job run --app upper --input in --name-by-input --out result >/dev/null; status
(cd result && tail -n +1 ./*)

## --ok-codes names the exit codes of success
nightshift map --ok-codes 0,14 'echo {}; exit {}' ::: 0 14; status

## a program starts its own nodes
nightshift app new hello >/dev/null; echo a b >words.txt
cat >embed.mjs <<END
import { startCoordinator, startWorker } from '$INSTALLATION/dist/index.js'
const coordinator = await startCoordinator({ dataDir: 'data/coordinator' })
const worker = await startWorker({ dataDir: 'data/worker', peers: coordinator.addresses, own: [coordinator.peerId] })
try {
  await coordinator.addOwnWorker(worker.peerId)
  const nightshift = await coordinator.connect()
  const job = await nightshift.run({ app: './hello', input: 'words.txt' })
  for (const file of await job.results()) await file.save('result/' + file.name)
} finally {
  await worker.close({ drain: true })
  await coordinator.close()
}
END
node embed.mjs; jq -cS . result/total.json
