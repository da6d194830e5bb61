#!/usr/bin/env bash
# After an error, an ext4 file system with errors=remount-ro refuses writes, but is no longer marked as read-only.
# The mount still says "rw", statvfs(3) has no ST_RDONLY, and access(2) grants W_OK, so the usual checks for a read-only
# disk all miss it. Opening an existing file for writing fails with EROFS, and tests this without writing anything.
#
# Seen on Linux 7.3.0: options rw,relatime,errors=remount-ro,emergency_ro; access True; ST_RDONLY False; open EROFS
# Exits 0 while that is so. Needs root, loop devices, mkfs.ext4 and python3. It marks only its own new file system as faulty.
set -euo pipefail
dir=$(mktemp -d); trap 'umount "$dir/mnt" || true; rm -rf "$dir"' EXIT
mkdir "$dir/mnt"
truncate -s 32M "$dir/image"
mkfs.ext4 -q "$dir/image"
mount -o loop,errors=remount-ro "$dir/image" "$dir/mnt"
touch "$dir/mnt/file"
echo test > "/sys/fs/ext4/$(basename "$(findmnt -no SOURCE "$dir/mnt")")/trigger_fs_error"

uname -r
python3 - "$dir/mnt" "$(findmnt -no OPTIONS "$dir/mnt")" <<'PY'
import errno, os, sys

mount, options = sys.argv[1:]
writable, flagged = os.access(mount, os.W_OK), bool(os.statvfs(mount).f_flag & os.ST_RDONLY)
try:
    os.close(os.open(mount + "/file", os.O_WRONLY))
    opened = "succeeds"
except OSError as e:
    opened = errno.errorcode[e.errno]
print(f"options {options}; access {writable}; ST_RDONLY {flagged}; open {opened}")
sys.exit(0 if options.startswith("rw,") and writable and not flagged and opened == "EROFS" else 1)
PY
