# Runs the commands of one chunk of an isolated "nightshift map". It is POSIX shell, because nearly every image has that.
# Each attempt of each command starts in a fresh directory. The result has the files of the first command at its top,
# those of command N in .nightshift/N/, those of its failed try T in .nightshift/N-T/, and the runner's metadata in .nightshift/.
#
# chunks.ts generates the two sourced files, which set some of the variables and use others.
# shellcheck shell=sh source=/dev/null disable=SC2034,SC2154
app=$PWD
shell=$(command -v bash || echo sh)

need() {
  for tool; do
    command -v "$tool" >/dev/null && continue
    echo "nightshift: map needs the program $tool in its image, which BusyBox, coreutils or findutils provide" >&2
    exit 127
  done
}
need mkdir mv rm find sort

. "$app/settings.sh"

# With checkpoints the chunk has one command, and the worker saves all that it has written.
state=${saves:+$CHECKPOINT_DIR}
top=${state:-$TASK_RESULTS_DIR}
work=$top/$CHUNK_NUMBER
meta=$top/.nightshift
mkdir -p "$meta" || exit 1
index=0
live=
stopped=
[ -z "$state" ] || trap stopped=yes TERM

# slice [FIRST_BYTE SIZE]: a part of the chunk, or all of it
slice() {
  [ $# -eq 0 ] || need tail head
  if [ $# -eq 0 ]; then cat "$TASK_DIR/data.bin"; else tail -c "+$1" "$TASK_DIR/data.bin" | head -c "$2"; fi
}

parent() {
  case $1 in */*) mkdir -p "./${1%/*}" || exit 1 ;; esac
}

# A command's function "files" calls the next four twice: with step=stage before it, and with step=clean after it.
# After a restart, step=resume takes the place of the first. After a failed try, step=discard takes that of the second.

# input PATH MODE READER...: a file that is part of the result only if its content changes
input() {
  file=$1 mode=$2
  shift 2
  [ "$step" != resume ] || return 0
  if [ "$step" = stage ]; then
    need touch
    parent "$file"
    "$@" >"./$file" && touch -t 200001010000 "./$file" || exit 1
    [ "$mode" = - ] || chmod +x "./$file"
  elif [ ! -e "./$file" ]; then
    [ "$step" = discard ] || : >"$meta/partial"
  elif "$@" 2>/dev/null | cmp -s - "./$file" 2>/dev/null; then
    rm -f "./$file"
  fi
}

# linked PATH NUMBER: a large file for every command, which cannot be changed
linked() {
  if [ "$step" = stage ]; then
    parent "$1"
    ln -s "$app/files/$2" "./$1" || exit 1
  elif [ "$step" != resume ] && [ -L "./$1" ]; then
    rm -f "./$1"
  fi
}

directory() {
  [ "$step" != stage ] || mkdir -p "./$1"
}

# feed [FIRST_BYTE SIZE]: standard input
feed() {
  stdin=$meta/stdin
  case $step in clean | discard) rm "$stdin" ;; *) slice "$@" >"$stdin" || exit 1 ;; esac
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
  # The signal ends the wait, but the command may still be saving its state.
  [ -z "$stopped" ] || wait $pid 2>/dev/null
  if [ -e "$meta/late" ]; then set -- 124; else { kill -KILL $(tree $timer); } 2>/dev/null; fi
  wait $timer 2>/dev/null
  rm -f "$meta/late"
  return "$1"
}

# show WORD...: the same, and what it prints also goes to the log of the task
show() {
  pipes=$TASK_RESULTS_DIR/.pipes
  mkdir "$pipes" && mkfifo "$pipes/out" "$pipes/err" || exit 1
  (trap '' TERM && exec tee -a "$meta/out") <"$pipes/out" &
  out_copy=$!
  (trap '' TERM && exec tee -a "$meta/err") <"$pipes/err" >&2 &
  err_copy=$!
  launch "$@" >"$pipes/out" 2>"$pipes/err"
  set -- $?
  # The command does not notice when a full disk truncates the copy.
  wait "$out_copy" && wait "$err_copy" || exit 1
  rm -r "$pipes"
  return "$1"
}

# Whether the saved directory has a checkpoint of a running attempt. If results are compared, it must also have all that
# the command has printed: output after a checkpoint is repeated or lost, and the worker would be blamed for that.
can_resume() {
  read -r try printed 2>/dev/null <"$top/running" && [ -n "$(cd "$work" && checkpoints)" ] || return 1
  [ -n "$clock" ] || [ "$(($(wc -c <"$meta/out")))" = "$printed" ]
}

# Only a command that is stopped or asks for a restart ends with its state.
end_part() {
  # The signal of a shutdown may reach the command first.
  [ "$code" -le 128 ] || [ -n "$stopped" ] || sleep 1
  [ -z "$stopped" ] || exit 143
  if [ "$code" -eq 85 ]; then
    read -r idle 2>/dev/null <"$top/idle" || idle=0
    [ -z "$(cd "$work" && checkpoints)" ] || [ -z "$(find "$work" -newer "$top/begun")" ] || idle=0
    echo $((idle + 1)) >"$top/idle"
    # as on own machines, ten restarts in a row may save nothing new
    if [ "$idle" -lt 10 ]; then note_progress && exit 85; fi
  fi
  rm "$top/running"
}

note_progress() {
  : >>"$meta/out" && echo "$try $(($(wc -c <"$meta/out")))" >"$top/running" || exit 1
}

succeeded() {
  case " $ok_codes " in *" $code "*) ;; *) return 1 ;; esac
}

start_afresh() {
  cd "$app" && chmod -R u+rwX "$top" && rm -rf "$work" "$meta" "$top/running" && mkdir "$meta" || exit 1
  try=1 step=stage
}

# A shell says "not found" of a script whose interpreter is missing.
name_interpreters() (
  set -f
  IFS="$IFS|;&()"
  # shellcheck disable=SC2048
  for word in $*; do
    path=$(command -v -- "$word")
    if [ ! -f "$path" ] || [ ! -x "$path" ]; then continue; fi
    read -r first <"$path"
    case $first in '#!'*) ;; *) continue ;; esac
    # shellcheck disable=SC2086
    set -- ${first#??}
    [ "${1##*/}" != env ] || shift
    case $1 in -*) continue ;; esac
    command -v "$1" >/dev/null && { [ "$1" = "${1##*/}" ] || [ -x "$1" ]; } && continue
    echo "nightshift: $word is a script for $1, which was not found"
  done 2>/dev/null
)

# run SEQ WORD...: the next command. A line with the token ends the output of each attempt.
run() {
  export PARALLEL_SEQ="$1"
  shift
  try=1 step=stage
  if [ -n "$state" ]; then
    need chmod sleep wc
    if can_resume; then step=resume; else start_afresh; fi
  fi
  command -v mkfifo >/dev/null && command -v tee >/dev/null || live=
  while :; do
    mkdir -p "$work" && cd "$work" || exit 1
    stdin=/dev/null
    files
    if [ -n "$state" ]; then
      [ "$step" = resume ] || note_progress
      echo >"$top/begun"
    fi
    [ -z "$stopped" ] || exit 143
    now
    start=$time
    if [ -n "$live" ]; then show "$@"; else launch "$@" >>"$meta/out" 2>>"$meta/err"; fi
    code=$?
    case $code in 126 | 127) name_interpreters "$@" >>"$meta/err" ;; esac
    [ -z "$state" ] || end_part
    # The checkpoint may be at fault, and a run without interruption would not have failed.
    if [ "$step" = resume ] && ! succeeded && [ ! -e "$top/afresh" ]; then
      : >"$top/afresh"
      start_afresh
      continue
    fi
    now
    printf '\n%s\n' "$token" >>"$meta/out" || exit 1
    printf '\n%s\n' "$token" >>"$meta/err" || exit 1
    echo "$PARALLEL_SEQ $code $try $start $time" >>"$meta/ends" || exit 1
    if succeeded || [ "$try" -ge "$tries" ]; then break; fi
    chmod -R u+rwX "$work" || exit 1
    step=discard
    files
    find . ! -type f ! -type d -exec rm -f {} +
    cd "$app" && mv "$work" "$meta/$index-$try" || exit 1
    try=$((try + 1)) step=stage
  done
  succeeded || rm -rf "$meta/$index"-*/
  # Another machine may have the instruction, the memory or the speed that this one lacks.
  if [ "$code" -gt 128 ] || { [ -n "$limit" ] && [ "$code" -eq 124 ]; }; then : >"$meta/killed"; fi
  step=clean
  files
  cd "$app" && mv "$work" "$meta/$index" || exit 1
  index=$((index + 1))
}

. "$app/commands/$((CHUNK_NUMBER / page)).sh"

work=$TASK_RESULTS_DIR/$CHUNK_NUMBER
mv "$meta/0" "$work" && mv "$meta" "$work/" && cd "$work" || exit 1
meta=$work/.nightshift
# A result has only regular files, and no modes.
[ -z "$(find . ! -type f ! -type d -print -exec rm -f {} +)" ] || : >"$meta/partial"
find . -type f -perm -u=x | while IFS= read -r path; do printf '%s\n' "${path#./}"; done |
  LC_ALL=C sort >"$meta/programs" || exit 1
[ -s "$meta/programs" ] || rm "$meta/programs"
# A name with control characters or backslashes travels in a file beside the content.
find . -type f -path '*[[:cntrl:]\\]*' -exec sh -c '
  for path; do
    n=$((n + 1))
    printf %s "$path" >"$0/$$-$n.name" && mv "$path" "$0/$$-$n.file" || exit 1
  done' "$meta" {} +
