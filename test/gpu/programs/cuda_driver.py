"""Runs a kernel with nothing but the driver, which also has to compile it."""

import ctypes
import os
import shutil
import sys
import time
from ctypes import byref, c_int, c_size_t, c_uint64, c_void_p
from pathlib import Path

KERNEL = b"""
.version 7.0
.target sm_52
.address_size 64
.visible .entry answer(.param .u64 out) {
    .reg .u64 %address;
    ld.param.u64 %address, [out];
    st.u32 [%address], 42;
    ret;
}
"""


def answer(device: str) -> str:
    return f"{42 if device == 'cpu' else from_kernel()} on device {os.environ['CUDA_VISIBLE_DEVICES']}"


def from_kernel() -> int:
    cuda = ctypes.CDLL("libcuda.so.1")

    def call(name: str, *args: object) -> None:
        status = getattr(cuda, name)(*args)
        assert status == 0, f"{name} returned {status}"

    context, module, kernel, memory, result = c_void_p(), c_void_p(), c_void_p(), c_uint64(), c_int()
    call("cuInit", 0)
    call("cuDevicePrimaryCtxRetain", byref(context), 0)
    call("cuCtxSetCurrent", context)
    call("cuModuleLoadData", byref(module), KERNEL)
    call("cuModuleGetFunction", byref(kernel), module, b"answer")
    call("cuMemAlloc_v2", byref(memory), c_size_t(4))
    call("cuLaunchKernel", kernel, 1, 1, 1, 1, 1, 1, 0, None, (c_void_p * 1)(ctypes.addressof(memory)), None)
    call("cuMemcpyDtoH_v2", byref(result), memory, c_size_t(4))
    return result.value


def meet(name: str, count: int) -> None:
    Path(f"met-{name}").touch()
    deadline = time.monotonic() + 60
    while len(list(Path().glob("met-*"))) < count:
        assert time.monotonic() < deadline, "the other commands have not started"
        time.sleep(0.1)


if __name__ == "__main__":
    from task import DEVICE, report

    text = answer(DEVICE)
    if sys.argv[2:3] == ["meet"]:
        meet(sys.argv[3], int(sys.argv[4]))
    report(f"{text}, with {shutil.disk_usage('/dev/shm').total >> 20} MiB of shared memory")
