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

## each Python call has its own copy [compat]
echo 'OPTIONS = []' >config.py
cat >copies.py <<END
import nightshift
from config import OPTIONS
count = 0
class Box:
    items = []
def work(n, default=[], *, named=[]):
    global count
    count += 1
    work.calls = getattr(work, "calls", 0) + 1
    lists = Box.items, default, named, work.items, OPTIONS
    for each in lists:
        each.append(n)
    return count, work.calls, *map(len, lists)
work.items = []
with nightshift.Executor(1) as pool:
    print(*pool.map(work, range(3)))
END
with_executor copies.py

## Python calls import only what they use [compat]
printf 'open("results.txt", "w").close()\nclass Base: pass\n' >report.py
cat >squares.py <<END
import nightshift, report, xml.dom.minidom
class Unused(report.Base): pass
def square(n):
    return xml.dom.minidom.parseString(f"<a>{n * n}</a>").firstChild.firstChild.data
for n in 1, 2, 3:
    with nightshift.Executor(1) as pool:
        result = pool.submit(square, n).result()
    with open("results.txt", "a") as file:
        print(result, file=file)
END
with_executor squares.py; cat results.txt

## standard input is read to its end first [compat]
(echo a; sleep 5; echo late >ref) | nightshift map 'cat ref >{}.out'; status
cat a.out

## a hangup ends map [compat]
nightshift map --in-place 'touch {}; sleep 20' ::: started &
until [ -e started ]; do sleep 0.1; done
kill -HUP $!; wait $!; status

## each command edits its own copy of a file [compat]
echo n=0 >p.ini
nightshift map -j2 'sed -i s/n=0/n={}/ p.ini; sleep 1; cp p.ini {}.out' ::: 1 2; status
cat 1.out 2.out
