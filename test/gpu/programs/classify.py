"""ResNet-50 with JPEG decoding on the CPU: as a warm app, a command, a plain script, or on Ray."""

import io
import os
import sys
import tempfile
import time
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import IO

import torch
import torchvision
from PIL import Image
from torchvision import transforms

from task import DEVICE, IS_APP, chunk, report

BATCH = 64
CROP = transforms.Compose([transforms.Resize(256), transforms.CenterCrop(224), transforms.PILToTensor()])

Picture = Path | IO[bytes]


def decode(picture: Picture) -> torch.Tensor:
    return CROP(Image.open(picture).convert("RGB"))


class Classifier:
    def __init__(self, device: str) -> None:
        torch.set_num_threads(1)
        torch.manual_seed(0)
        self.device, self.kind = device, torch.float16 if device == "cuda" else torch.float32
        self.model = torchvision.models.resnet50().eval().to(device, self.kind)

    @torch.inference_mode()
    def labels(self, batch: torch.Tensor) -> list[int]:
        return self.model(batch.to(self.device, non_blocking=True).to(self.kind) / 255).argmax(1).tolist()

    def classify(self, pictures: Sequence[Picture]) -> list[int]:
        parts = [pictures[start : start + BATCH] for start in range(0, len(pictures), BATCH)]
        return [label for part in parts for label in self.labels(torch.stack([decode(it) for it in part]))]


class Pictures(torch.utils.data.Dataset[torch.Tensor]):
    def __init__(self, files: list[Path]) -> None:
        self.files = files

    def __len__(self) -> int:
        return len(self.files)

    def __getitem__(self, index: int) -> torch.Tensor:
        return decode(self.files[index])


def with_loader(files: list[Path], cores: int) -> list[int]:
    loader = torch.utils.data.DataLoader(Pictures(files), BATCH, num_workers=cores, pin_memory=DEVICE == "cuda")
    batches = iter(loader)
    classifier = Classifier(DEVICE)
    return [label for batch in batches for label in classifier.labels(batch)]


def with_ray(files: list[Path], cores: int, size: int) -> list[int]:
    """One actor on each core, with a share of the card. Prints the seconds that it takes once Ray is up."""
    import ray

    gpus = int(DEVICE == "cuda")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
        ray.init(num_cpus=cores, num_gpus=gpus, include_dashboard=False, logging_level="ERROR", _temp_dir=scratch)
        started = time.monotonic()
        actor = ray.remote(num_cpus=1, num_gpus=gpus / cores)(Classifier)
        pool = ray.util.ActorPool([actor.remote(DEVICE) for _ in range(cores)])
        parts = [files[start : start + size] for start in range(0, len(files), size)]
        labels = [label for part in pool.map(lambda it, part: it.classify.remote(part), parts) for label in part]
        print(f"seconds {time.monotonic() - started}")
        ray.shutdown()
    return labels


def serve_chunks() -> None:
    from nightshift_warm import serve

    classifier = Classifier(DEVICE)

    def handle_chunk() -> None:
        with zipfile.ZipFile(chunk()) as archive:
            pictures = [io.BytesIO(archive.read(name)) for name in archive.namelist()]
        report("".join(f"label {label}\n" for label in classifier.classify(pictures)))

    serve(handle_chunk)


def main(way: str, directory: str, *numbers: str) -> None:
    files, cores = sorted(Path(directory).iterdir()), len(os.sched_getaffinity(0))
    if way == "loader":
        labels = with_loader(files, cores)
    elif way == "ray":
        labels = with_ray(files, cores, int(numbers[0]))
    else:
        labels = Classifier(DEVICE).classify(files[int(numbers[0]) :: int(numbers[1])])
    report("\n".join(f"label {label}" for label in labels))


if __name__ == "__main__":
    if IS_APP:
        serve_chunks()
    else:
        main(*sys.argv[2:])
