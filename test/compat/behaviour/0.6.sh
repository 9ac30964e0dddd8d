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
