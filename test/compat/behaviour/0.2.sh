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

## each command has a directory of its own [compat]
mkdir in; echo one >in/a.txt; echo keep >mine.tmp
nightshift map --overwrite 'in/*.txt' -- 'cp {} x.tmp; cat *.tmp > {/.}.res; rm *.tmp'; status
echo log >x.log
nightshift map --overwrite '*.log' -- gzip -n {}; status; ls

## a line can run again [compat]
mkdir in; echo one >in/a.txt; echo three >in/b.txt
for _ in 1 2; do
  nightshift map 'in/*.txt' -- gzip -k {}; status
  nightshift map 'in/*.txt' -- 'mkdir out && cp {} out/{/}'; status
  nightshift map 'in/*.txt' -- 'wc -c < {} >> {/.}.count'; status
done
cat a.count b.count
TZ=Asia/Tokyo nightshift map -- 'date -d @{} +%H' ::: 0

## a job with a failed command completes, and counts chunks from 0 [compat]
nightshift map --chunk 1 -- test {} = a ::: a b; status
id=$(last_job)
nightshift job wait "$id" >/dev/null; status
nightshift job describe "$id" --output json | jq -r .state
nightshift job tasks "$id" --output json | jq '[.tasks[].chunk] | min'

## outside inputs come back below from-outside [compat]
mkdir photos texts work; echo cat >photos/cat.jpg; echo words >texts/cat.srt; cd work
nightshift map '../photos/*.jpg' -- cp {} {.}.webp; status
nightshift map '../photos/*.jpg' --transferfile '../texts/{/.}.srt' -- cat 'from-outside/{/.}.srt'; status
cd ..; show

## lists [compat]
nightshift map -- echo {1}{2} ::: a b c :::+ 1 2
nightshift map --dry-run -- echo {1}{2}{3} ::: a b ::: x y :::+ 1 2 3
printf 'a\n\nb\n' >list
nightshift map -a list -- echo '[{}]'
nightshift map --dry-run -- echo {} :::: list
echo 'a , b' | nightshift map --colsep , -- echo '[{1}][{2}]'
nightshift map -- echo {} </dev/null; status
printf 'Name\nAnn\n' >q.csv
nightshift map --rows q.csv -- echo {name} {Name}

## grey tiles arrive as RGB [compat]
python3 -c 'from PIL import Image; Image.linear_gradient("L").save("grey.png")'
nightshift engine test tiles --input grey.png --out chunks >/dev/null
python3 -c 'import glob; from PIL import Image; print(Image.open(glob.glob("chunks/**/data_0*", recursive=True)[0]).mode)'
