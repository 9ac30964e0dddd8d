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
