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

## a manifest in Latin-1
mkdir -p old/app && echo 'pass' >old/app/main.py
printf '{"name": "old", "version": "1.0", "type": "app", "platform": "python-wasm", "entrypoint": "main.py", "description": "caf\xe9"}' >old/manifest.json
nightshift app validate old >/dev/null; status
