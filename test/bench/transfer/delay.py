"""Joins two network namespaces by a link that delays each packet, on kernels without netem too.

usage: delay.py MILLISECONDS NAMESPACE NAMESPACE

Each namespace gets the device "delayed", which lasts until standard input closes.
"""

import collections
import ctypes
import fcntl
import os
import select
import struct
import sys
import time

TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
# Packets of 64 KiB keep this process cheap at 1 Gbit/s.
CHECKSUM_AND_TSO = 0x3


def open_device(namespace):
    with open(f"/run/netns/{namespace}") as file:
        if ctypes.CDLL(None).setns(file.fileno(), 0) != 0:
            sys.exit(f"cannot enter {namespace}")
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delayed", IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
    fcntl.ioctl(device, TUNSETOFFLOAD, CHECKSUM_AND_TSO)
    if os.system("ip link set delayed txqueuelen 10000 up") != 0:
        sys.exit(1)
    return device


# A real link does not wait for a core.
os.nice(-10)
delay = float(sys.argv[1]) / 1000
first, second = map(open_device, sys.argv[2:])
in_flight = collections.deque()
print("ready", flush=True)
while True:
    timeout = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
    for source in select.select([0, first, second], [], [], timeout)[0]:
        if source == 0:
            sys.exit()
        in_flight.append((time.monotonic() + delay, second if source == first else first, os.read(source, 66_000)))
    while in_flight and in_flight[0][0] <= time.monotonic():
        os.write(*in_flight.popleft()[1:])
