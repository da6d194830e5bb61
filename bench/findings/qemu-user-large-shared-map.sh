#!/usr/bin/env bash
# qemu-user refuses a shared, read-only map of a file that is larger than the machine's memory and swap, although the
# kernel grants it. A program that reserves address space for a database, as users of bbolt and LMDB do, therefore
# cannot start under emulation.
#
# Seen with QEMU 7.2: 128 GiB are "mapped" natively, and fail with "Cannot allocate memory" in qemu-x86_64.
# QEMU 10.0 maps them. Exits 0 while that is so. Needs Debian 12's apt-get and python3 on amd64, the libraries of
# qemu-user, less than 128 GiB of memory and swap, and the default of vm.overcommit_memory.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq qemu-user 2>/dev/null
dpkg-deb --fsys-tarfile qemu-user_*.deb | tar x ./usr/bin/qemu-x86_64
usr/bin/qemu-x86_64 --version | grep -F 'version 7.2.'
truncate -s 128G sparse
cat > map.py <<'PY'
import mmap
try:
    with open("sparse", "rb") as file:
        mmap.mmap(file.fileno(), 0, mmap.MAP_SHARED, mmap.PROT_READ)
    print("mapped")
except OSError as error:
    print(error.strerror)
PY
/usr/bin/python3 map.py | tee native.out
usr/bin/qemu-x86_64 /usr/bin/python3 map.py | tee emulated.out
grep -qx mapped native.out
grep -qx 'Cannot allocate memory' emulated.out
