/**
 * The app of every "map" job: runs the commands of a chunk in a POSIX shell, because that is what nearly every machine
 * and image has. Its current folder is the result: what a command leaves there, apart from its inputs, is output.
 */
export const RUNNER = `# Runs the commands of one chunk, as "nightshift map" wrote them down.
app=$PWD
shell=$(command -v bash || echo sh)
work=$TASK_RESULTS_DIR/$CHUNK_NUMBER
logs=$work/.nightshift
mkdir -p "$logs" && cd "$work" || exit 1
out=$logs/out
err=$logs/err
old=$logs/old
live=
. "$app/settings.sh"

# Inputs are older than this file as long as no command changes them.
touch -t 200101010000 "$old" || exit 1

# place PATH: makes its folder
place() {
  case $1 in */*) mkdir -p "./\${1%/*}" || exit 1 ;; esac
}

# input PATH [FIRST_BYTE SIZE]: takes a file out of the chunk; without numbers the chunk is the file
input() {
  place "$1"
  if [ $# -eq 1 ]; then
    cat "$TASK_DIR/data.bin" >"./$1"
  else
    tail -c "+$2" "$TASK_DIR/data.bin" | head -c "$3" >"./$1"
  fi || exit 1
  touch -t 200001010000 "./$1"
}

# base PATH NUMBER: a file that every command gets
base() {
  place "$1"
  cat "$app/files/$2" >"./$1" || exit 1
  touch -t 200001010000 "./$1"
}

# link PATH NUMBER: the same for a large one, which cannot be changed
link() {
  place "$1"
  ln -s "$app/files/$2" "./$1" || exit 1
}

# Hundredths of a second since the machine started. Results that are compared must have no times.
now() {
  time=0
  [ -z "$clock" ] || ! read -r up rest 2>/dev/null </proc/uptime || time=\${up%.*}\${up#*.}
}

# run SEQ WORD…: the next command. A line with the token follows what it printed.
run() {
  PARALLEL_SEQ=$1
  export PARALLEL_SEQ
  shift
  [ -z "$limit" ] || set -- timeout "$limit" "$@"
  try=1
  while :; do
    now
    start=$time
    if [ -n "$live" ]; then
      show "$@"
    else
      "$@" </dev/null >>"$out" 2>>"$err"
    fi
    code=$?
    now
    printf '\\n%s\\n' "$token" >>"$out" || exit 1
    printf '\\n%s\\n' "$token" >>"$err" || exit 1
    echo "$PARALLEL_SEQ $code $try $start $time" >>"$logs/ends" || exit 1
    [ "$code" -ne 0 ] && [ "$try" -lt "$tries" ] || return 0
    try=$((try + 1))
  done
}

# show WORD…: runs a command that has the chunk for itself, and shows what it prints at once
show() {
  pipes=$(mktemp -d) && mkfifo "$pipes/out" "$pipes/err" || exit 1
  tee -a "$out" <"$pipes/out" &
  out_copy=$!
  tee -a "$err" <"$pipes/err" >&2 &
  err_copy=$!
  "$@" </dev/null >"$pipes/out" 2>"$pipes/err"
  set -- $?
  # The command does not notice when a full disk cuts the copy off, and it would seem whole.
  wait "$out_copy" && wait "$err_copy" || exit 1
  rm -r "$pipes"
  return "$1"
}

# drop PATH…: removes inputs that are as they came
drop() {
  for path; do
    shift
    [ "./$path" -nt "$old" ] || set -- "$@" "./$path"
  done
  [ $# -eq 0 ] || rm -f "$@"
}

. "$app/commands/$((CHUNK_NUMBER / page)).sh"

rm -f "$old"
# Links, pipes and sockets are no results.
find . ! -type f ! -type d -exec rm -f {} +
# Results travel without their modes.
find . -path ./.nightshift -prune -o -type f -perm -u=x -print | sed 's/^..//' >"$logs/programs" || exit 1
[ -s "$logs/programs" ] || rm "$logs/programs"
# Names with control characters or backslashes cannot travel: they go in a file beside the content.
find . -type f -path '*[[:cntrl:]\\\\]*' -exec sh -c '
  for path; do
    n=$((n + 1))
    printf %s "$path" >"$0/$$-$n.name" && mv "$path" "$0/$$-$n.file" || exit 1
  done' "$logs" {} +
`
