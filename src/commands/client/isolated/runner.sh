# Runs the commands of one chunk of an isolated "nightshift map". It is POSIX shell, because nearly every image has that.
# Each attempt of each command starts in a fresh directory. The result has the files of the first command at its top,
# those of command N in .nightshift/N/, and the runner's metadata in .nightshift/.
#
# chunks.ts generates the two sourced files, which set some of the variables and use others.
# shellcheck shell=sh source=/dev/null disable=SC2034,SC2154
app=$PWD
shell=$(command -v bash || echo sh)
work=$TASK_RESULTS_DIR/$CHUNK_NUMBER
meta=$TASK_RESULTS_DIR/.nightshift
mkdir -p "$meta" || exit 1
index=0
live=
. "$app/settings.sh"

# slice [FIRST_BYTE SIZE]: a part of the chunk, or all of it
slice() {
  if [ $# -eq 0 ]; then cat "$TASK_DIR/data.bin"; else tail -c "+$1" "$TASK_DIR/data.bin" | head -c "$2"; fi
}

parent() {
  case $1 in */*) mkdir -p "./${1%/*}" || exit 1 ;; esac
}

# A command's function "files" calls the next four twice: with step=stage before it, and with step=clean after it.

# input PATH MODE READER...: a file that is part of the result only if its content changes
input() {
  file=$1 mode=$2
  shift 2
  if [ "$step" = stage ]; then
    parent "$file"
    "$@" >"./$file" && touch -t 200001010000 "./$file" || exit 1
    [ "$mode" = - ] || chmod +x "./$file"
  elif [ ! -e "./$file" ]; then
    : >"$meta/partial"
  elif "$@" 2>/dev/null | cmp -s - "./$file" 2>/dev/null; then
    rm -f "./$file"
  fi
}

# linked PATH NUMBER: a large file for every command, which cannot be changed
linked() {
  if [ "$step" = stage ]; then
    parent "$1"
    ln -s "$app/files/$2" "./$1" || exit 1
  elif [ -L "./$1" ]; then
    rm -f "./$1"
  fi
}

directory() {
  [ "$step" = clean ] || mkdir -p "./$1"
}

# feed [FIRST_BYTE SIZE]: standard input
feed() {
  stdin=$meta/stdin
  if [ "$step" = stage ]; then slice "$@" >"$stdin" || exit 1; else rm "$stdin"; fi
}

# Hundredths of a second since boot. Results that are compared must have no times.
now() {
  time=0
  [ -z "$clock" ] || ! read -r up rest 2>/dev/null </proc/uptime || time=${up%.*}${up#*.}
}

# tree PID: stops a process and its descendants, and lists them
tree() {
  kill -STOP "$1" && echo "$1" || return 0
  for child in $(pgrep -P "$1" || grep -l "^PPid:.$1$" /proc/[0-9]*/status | cut -d/ -f3); do tree "$child"; done
}

# launch WORD...: one attempt, within the time limit
# shellcheck disable=SC2046,SC2086 # the lists of process ids are meant to be split
launch() {
  [ -n "$limit" ] || { (with_env "$@") <"$stdin"; return; }
  with_env "$@" <"$stdin" &
  pid=$!
  {
    sleep "$limit" || sleep "$((${limit%.*} + 1))"
    : >"$meta/late"
    late=$(tree $pid)
    kill -TERM $late
    kill -CONT $late
    sleep 1
    kill -KILL $late
  } >/dev/null 2>&1 &
  timer=$!
  wait $pid 2>/dev/null
  set -- $?
  if [ -e "$meta/late" ]; then set -- 124; else { kill -KILL $(tree $timer); } 2>/dev/null; fi
  wait $timer 2>/dev/null
  rm -f "$meta/late"
  return "$1"
}

# show WORD...: the same, and what it prints also goes to the log of the task
show() {
  pipes=$(mktemp -d) && mkfifo "$pipes/out" "$pipes/err" || exit 1
  tee -a "$meta/out" <"$pipes/out" &
  out_copy=$!
  tee -a "$meta/err" <"$pipes/err" >&2 &
  err_copy=$!
  launch "$@" >"$pipes/out" 2>"$pipes/err"
  set -- $?
  # The command does not notice when a full disk truncates the copy.
  wait "$out_copy" && wait "$err_copy" || exit 1
  rm -r "$pipes"
  return "$1"
}

# run SEQ WORD...: the next command. A line with the token ends the output of each attempt.
run() {
  export PARALLEL_SEQ="$1"
  shift
  try=1
  while :; do
    mkdir -p "$work" && cd "$work" || exit 1
    stdin=/dev/null step=stage
    files
    now
    start=$time
    if [ -n "$live" ]; then show "$@"; else launch "$@" >>"$meta/out" 2>>"$meta/err"; fi
    code=$?
    now
    printf '\n%s\n' "$token" >>"$meta/out" || exit 1
    printf '\n%s\n' "$token" >>"$meta/err" || exit 1
    echo "$PARALLEL_SEQ $code $try $start $time" >>"$meta/ends" || exit 1
    if [ "$code" -eq 0 ] || [ "$try" -ge "$tries" ]; then break; fi
    try=$((try + 1))
    cd "$app" && chmod -R u+rwX "$work" && rm -rf "$work" || exit 1
  done
  # Another machine may have the instruction, the memory or the speed that this one lacks.
  if [ "$code" -gt 128 ] || { [ -n "$limit" ] && [ "$code" -eq 124 ]; }; then : >"$meta/killed"; fi
  step=clean
  files
  cd "$app" && mv "$work" "$meta/$index" || exit 1
  index=$((index + 1))
}

. "$app/commands/$((CHUNK_NUMBER / page)).sh"

mv "$meta/0" "$work" && mv "$meta" "$work/" && cd "$work" || exit 1
meta=$work/.nightshift
# A result has only regular files, and no modes.
[ -z "$(find . ! -type f ! -type d -print -exec rm -f {} +)" ] || : >"$meta/partial"
find . -type f -perm -u=x | sed 's/^..//' | LC_ALL=C sort >"$meta/programs" || exit 1
[ -s "$meta/programs" ] || rm "$meta/programs"
# A name with control characters or backslashes travels in a file beside the content.
find . -type f -path '*[[:cntrl:]\\]*' -exec sh -c '
  for path; do
    n=$((n + 1))
    printf %s "$path" >"$0/$$-$n.name" && mv "$path" "$0/$$-$n.file" || exit 1
  done' "$meta" {} +
