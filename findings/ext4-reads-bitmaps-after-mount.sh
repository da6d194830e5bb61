#!/usr/bin/env bash
# A freshly mounted ext4 file system is not idle, even if mkfs has initialized its inode tables and journal. Within a few
# seconds of every mount, a kernel thread reads the block bitmaps, which lie all over the device. On a hard disk, each of
# these reads is a seek. A benchmark that remounts to drop its cache is thus slowed in some runs and not in others. The
# mount option no_prefetch_block_bitmaps turns this off.
#
# Seen on Linux 7.3.0, in the 12 seconds after mounting an empty 200 GiB: 101 reads by default, 0 with no_prefetch_block_bitmaps
# Exits 0 while that is so. Needs root, loop devices and mkfs.ext4.
set -euo pipefail
dir=$(mktemp -d); trap 'umount "$dir/mnt" 2>/dev/null || true; rm -rf "$dir"' EXIT
mkdir "$dir/mnt"
truncate -s 200G "$dir/image"
mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 -J size=4 "$dir/image"

# idle_reads prints how many reads the device gets in the 12 seconds after a mount with the given options.
idle_reads() {
	mount -o "loop,$1" "$dir/image" "$dir/mnt"
	local stat before after
	stat=/sys/block/$(basename "$(findmnt -no SOURCE "$dir/mnt")")/stat
	read -r before _ <"$stat"
	sleep 12
	read -r after _ <"$stat"
	umount "$dir/mnt"
	echo $((after - before))
}

uname -r
default=$(idle_reads defaults)
without=$(idle_reads no_prefetch_block_bitmaps)
echo "$default reads by default, $without with no_prefetch_block_bitmaps"
[ "$default" -ge 50 ] && [ "$without" -lt 10 ]
