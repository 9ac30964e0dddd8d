"""Transcribes each recording in a zip to NAME.txt, with subtitles in NAME.srt."""
import io
import json
import os
import pathlib
import zipfile

import numpy as np
from faster_whisper import WhisperModel, decode_audio

from nightshift_warm import serve

# Sample rate and maximum segment length: a long recording in one piece takes gigabytes of memory.
RATE, MAX_SECONDS = 16_000, 300
language = json.loads(os.environ["APP_PARAMS"]).get("language")
results = pathlib.Path(os.environ["TASK_RESULTS_DIR"])
model = WhisperModel("/models", device="cpu", compute_type="int8", cpu_threads=1)


def pieces(audio):
    """Splits a recording at the quietest point in the last 30 seconds of each segment."""
    start = 0
    while len(audio) - start > MAX_SECONDS * RATE:
        last = start + (MAX_SECONDS - 30) * RATE
        loudness = np.abs(audio[last : last + 30 * RATE]).reshape(-1, RATE // 2).mean(1)
        end = last + int(loudness.argmin()) * (RATE // 2) + RATE // 4
        yield start, audio[start:end]
        start = end
    yield start, audio[start:]


def transcribe(audio):
    """Sentences with their start and end in seconds."""
    for start, piece in pieces(audio):
        # Filter out non-speech first: the model hallucinates words in silence.
        segments, _ = model.transcribe(
            piece, beam_size=5, temperature=0.0, condition_on_previous_text=False, vad_filter=True, language=language
        )
        for segment in segments:
            yield start / RATE + segment.start, start / RATE + segment.end, segment.text.strip()


def clock(seconds):
    """Formats an SRT timestamp: 00:01:02,345."""
    thousandths = round(seconds * 1000)
    return f"{thousandths // 3600000:02}:{thousandths // 60000 % 60:02}:{thousandths // 1000 % 60:02},{thousandths % 1000:03}"


def handle_chunk() -> None:
    with zipfile.ZipFile(os.path.join(os.environ["TASK_DIR"], "data.bin")) as batch:
        for name in batch.namelist():
            target = results / name
            target.parent.mkdir(parents=True, exist_ok=True)
            try:
                audio = decode_audio(io.BytesIO(batch.read(name)), RATE)
            except (OSError, ValueError, IndexError) as error:  # one broken file does not cost the others
                pathlib.Path(f"{target}.problem.txt").write_text(f"{name} is no recording that can be read: {error}\n", encoding="utf-8")
                continue
            said = list(transcribe(audio))
            target.with_suffix(".txt").write_text("".join(f"{text}\n" for *_, text in said), encoding="utf-8")
            target.with_suffix(".srt").write_text(
                "\n".join(f"{i}\n{clock(start)} --> {clock(end)}\n{text}\n" for i, (start, end, text) in enumerate(said, 1)), encoding="utf-8"
            )
            print(f"{name}: {len(audio) / RATE:.1f} s")


serve(handle_chunk)
