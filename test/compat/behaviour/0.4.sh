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
