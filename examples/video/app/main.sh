#!/bin/sh
# Makes an MP4 and a thumbnail of each video in a zip. These settings give identical frames on CPUs
# with and without AVX-512.
set -e
height=$(echo "$APP_PARAMS" | jq -r '.height // 240')
quality=$(echo "$APP_PARAMS" | jq -r '.quality // 23')
mkdir /tmp/videos && cd /tmp/videos && unzip -q "$TASK_DIR/data.bin"
find . -type f | sort | while read -r video; do
  name=$TASK_RESULTS_DIR/${video%.*}
  mkdir -p "$(dirname "$name")"
  problem=$TASK_RESULTS_DIR/$video.problem.txt
  ffmpeg -v error -y -i "$video" -map 0:v:0 -map 0:a? -vf "scale=-2:$height:flags=lanczos+bitexact" \
    -c:v libx264 -preset fast -crf "$quality" -x264-params mbtree=0 -threads 1 -c:a aac \
    -flags +bitexact -fflags +bitexact -map_metadata -1 -movflags +faststart "$name.mp4" </dev/null 2>"$problem" || {
    # Report a corrupt video and continue. Strip memory addresses, which differ between runs.
    sed -i 's/ @ 0x[0-9a-f]*//' "$problem"
    rm -f "$name.mp4"
    continue
  }
  rm "$problem"
  # From the input, since a slightly different encoding could make another frame the most typical one.
  ffmpeg -v error -y -i "$video" -vf 'thumbnail=100,scale=320:-2' -frames:v 1 "$name.jpg" </dev/null
  ffprobe -v error -count_frames -select_streams v -show_entries stream=width,height,nb_read_frames,duration -of json "$name.mp4" >"$name.json"
  echo "$video done"
done
