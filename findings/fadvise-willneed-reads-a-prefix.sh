#!/usr/bin/env bash
# posix_fadvise(POSIX_FADV_WILLNEED) on a large range succeeds, but Linux reads only the start of the range, however
# much memory is free. Each call is cut to the larger of the device's read-ahead size and its largest request. To bring
# a whole file into the page cache, one has to advise it in small pieces.
#
# Seen with Linux 7.3 and ext4: "one call: 4 of 128 MiB cached; calls of 128 KiB: 128 of 128 MiB cached"
# Exits 0 while that is so. Needs python3, fincore from util-linux, and a TMPDIR on a disk.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 - "$dir/file" <<'PY'
import os, subprocess, sys, time

path, size = sys.argv[1], 128 << 20
with open(path, "wb") as f:
    f.write(os.urandom(size))
    f.flush()
    os.fsync(f.fileno())
fd = os.open(path, os.O_RDONLY)

def cached_mib_after_advice(step):
    os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    for offset in range(0, size, step):
        os.posix_fadvise(fd, offset, step, os.POSIX_FADV_WILLNEED)
    time.sleep(5)  # the reads are asynchronous
    return int(subprocess.check_output(["fincore", "-nb", "-o", "RES", path])) >> 20

once, in_pieces = cached_mib_after_advice(size), cached_mib_after_advice(128 << 10)
print(f"one call: {once} of 128 MiB cached; calls of 128 KiB: {in_pieces} of 128 MiB cached")
sys.exit(not once < 64 < in_pieces)
PY
