#!/usr/bin/env bash
# After a write into a hole has failed, ext4 loses later writes to the same place, although write(2) and fsync(2) both
# succeed. The data is readable while it is cached, and reads as zeros after a clean remount. Writing everything again,
# the usual answer to a failed fsync, is therefore not enough: the file must first be evicted from the page cache.
# Here the first write fails because the pool of a thin volume is full for a moment.
#
# Seen on Debian's Linux 6.12.117, where both files are written again, but only one is evicted before that:
#   before the remount: cached intact, evicted intact
#   after the remount: cached zeros, evicted intact
# Exits 0 while that is so. Needs Debian on amd64, qemu-system-x86 and mkfs.ext4, but no KVM. KERNEL names another version.
set -euo pipefail
kernel=${KERNEL:-6.12.117+deb13-amd64}
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cd "$dir"

mkdir -p lists/partial archives/partial root/{dev,proc,mnt}
echo "deb [target=Packages] $(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p) trixie main" >sources.list
cat >apt.conf <<END
#clear APT::Update;
Dir { Cache "$dir"; State::Lists "$dir/lists"; State::status "/dev/null"; Etc::SourceList "$dir/sources.list"; Etc::SourceParts "-"; };
APT::Sandbox::User "root";
END
apt-get -qq -c apt.conf update
apt-get -qq -c apt.conf install --download-only --no-install-recommends busybox-static dmsetup
apt-get -qq -c apt.conf download "linux-image-$kernel"
for package in archives/*.deb; do dpkg-deb -x "$package" root; done
dpkg-deb -x linux-image-*.deb kernel
ln -s usr/lib usr/lib64 root
modules='virtio_blk crc16 crc32c_generic libcrc32c mbcache jbd2 ext4 dm-mod dm-bufio dm-bio-prison dm-persistent-data dm-thin-pool'
for name in $modules; do find kernel -name "$name.ko.xz" -exec xzcat {} + >"root/$name.ko"; done
mkfs.ext4 -qF -b 4096 -J size=4 -E lazy_itable_init=0 root/ext4.img 64M >/dev/null
truncate -s 12M root/ext4.img # keeps the tables and the journal, which must have their space in the pool
truncate -s 32M pool.img

cat >root/init <<'END'
#!/usr/bin/busybox sh
/usr/bin/busybox mount -t proc none /proc; mount -t devtmpfs none /dev
for name in $MODULES; do insmod /$name.ko; done
set -e
export DM_DISABLE_UDEV=1
dmsetup create index --table '0 8192 linear /dev/vda 0'
dmsetup create space --table '0 49152 linear /dev/vda 8192'
dmsetup create pool --table '0 49152 thin-pool /dev/mapper/index /dev/mapper/space 128 0 1 error_if_no_space'
for n in 0 1; do
	dmsetup message pool 0 "create_thin $n"
	dmsetup create thin$n --table '0 131072 thin /dev/mapper/pool '$n
done
dd if=/ext4.img of=/dev/mapper/thin0 bs=1M conv=fsync status=none
mount -t ext4 /dev/mapper/thin0 /mnt
dd if=/dev/zero of=/mnt/padding bs=1M count=6 conv=fsync status=none
head -c 131072 /dev/urandom >/intact; head -c 131072 /dev/zero >/zeros
truncate -s 131072 /mnt/cached /mnt/evicted; sync

write() { dd if=/intact of=/mnt/$1 bs=128k conv=notrunc,fsync status=none; }
describe() { for name in intact zeros; do ! cmp -s /mnt/$1 /$name || echo $1 $name; done; }
dd if=/dev/zero of=/dev/mapper/thin1 bs=1M oflag=direct status=none && exit
write evicted && exit
sync; echo 1 >/proc/sys/vm/drop_caches
write cached && exit
dmsetup remove thin1; dmsetup message pool 0 'delete 1'; dmsetup suspend pool; dmsetup resume pool

write cached; write evicted
echo "before the remount: $(describe cached), $(describe evicted)"
umount /mnt; mount -t ext4 /dev/mapper/thin0 /mnt
echo "after the remount: $(describe cached), $(describe evicted)"
poweroff -f
END
chmod +x root/init
(cd root && find . | usr/bin/busybox cpio -o -H newc) >initrd
timeout 600 qemu-system-x86_64 -nodefaults -no-reboot -display none -serial stdio -m 512 -drive file=pool.img,if=virtio,format=raw \
	-kernel "kernel/boot/vmlinuz-$kernel" -initrd initrd </dev/null \
	-append "console=ttyS0 loglevel=1 panic=-1 no_timer_check cryptomgr.notests MODULES=\"$modules\"" | tee output
grep -q 'before the remount: cached intact, evicted intact' output
grep -q 'after the remount: cached zeros, evicted intact' output
