#!/usr/bin/env bash
# Usage: build.sh CACHE SUITE
#
# Builds a guest in CACHE/SUITE from the programs of Debian stable and the kernel of SUITE. The results are vmlinuz,
# initrd.cpio and root.img. A guest is kept until Debian updates one of its packages, or a file in this directory changes.
# The packages are only unpacked, and apt gets a private state, so nothing is installed on this machine.
set -euo pipefail
scripts=$(dirname "$(realpath "$0")")
apt_state=$1/apt
suite=$2
guest=$1/$suite

packages='btrfs-progs busybox-static cryptsetup-bin dash dmsetup e2fsprogs fdisk kmod lvm2 mount systemd udev util-linux'
modules='virtio_pci virtio_blk virtio_net virtio_scsi vmgenid sd_mod xhci_pci usb_storage
	crc32c_generic ext4 btrfs autofs4 dm_thin_pool dm_crypt aesni_intel xts'

apt_get() { apt-get -qq -c "$apt_state/apt.conf" "$@"; }
apt_cache() { apt-cache -c "$apt_state/apt.conf" "$@"; }

update_package_lists() {
	local mirror
	mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
	if [ -z "$mirror" ]; then
		echo 'apt knows no Debian mirror on this machine. Check its sources, and run apt-get update.' >&2
		exit 1
	fi

	mkdir -p "$apt_state/lists/partial"
	printf 'deb [target=Packages] %s %s main\n' "$mirror" stable "$mirror" sid >"$apt_state/sources.list"
	cat >"$apt_state/apt.conf" <<-END
		#clear APT::Update;
		APT::Update::Error-Mode "any";
		APT::Default-Release "stable";
		APT::Install-Recommends "false";
		APT::Sandbox::User "root";
		Acquire::GzipIndexes "false";
		Dir::Cache "$apt_state";
		Dir::Cache::archives "$guest/build/archives";
		Dir::Cache::pkgcache "pkgcache.bin";
		Dir::Cache::srcpkgcache "srcpkgcache.bin";
		Dir::Etc::SourceList "$apt_state/sources.list";
		Dir::Etc::SourceParts "-";
		Dir::State::Lists "$apt_state/lists";
		Dir::State::status "/dev/null";
	END
	apt_get update
}

# Newer kernels are divided into several packages.
list_kernel_packages() {
	local image
	image=$(apt_cache depends --important "linux-image-amd64/$suite" | grep -o 'linux-image-[0-9].*')
	apt_cache depends --important "$image" | grep -oE 'linux-(image|binary|modules|base)-[0-9].*'
}

# unpack DIRECTORY PACKAGE...
unpack() {
	local name package
	for name in bin sbin lib lib64; do
		mkdir -p "$1/usr/$name"
		ln -s "usr/$name" "$1/$name"
	done
	for package in "${@:2}"; do
		dpkg-deb --fsys-tarfile "$package" |
			tar -xC "$1" --keep-directory-symlink --exclude ./usr/share/doc --exclude ./usr/share/locale
	done
}

# copy_modules DIRECTORY NAME... also copies the dependencies, and lists the files in DIRECTORY/order as they must be
# loaded. A module without a file is built into the kernel.
copy_modules() {
	local name file
	mkdir -p "$1"
	for name in "${@:2}"; do
		name=${name//-/_}
		file=$(find kernel/usr/lib/modules -name "${name//_/[-_]}.ko*")
		if [ -n "$file" ] && [ ! -e "$1/$name.ko" ]; then
			xz --decompress --stdout --force "$file" >"$1/$name.ko"
			copy_modules "$1" $(LC_ALL=C grep -aoz 'depends=.*' "$1/$name.ko" | cut -z -d= -f2 | tr ',\0' '  ')
			echo "$name.ko" >>"$1/order"
		fi
	done
}

rm -rf "$guest/build"
mkdir -p "$guest/build/archives/partial"
cd "$guest/build"
update_package_lists
kernel_packages=$(list_kernel_packages)
inputs=$({
	cat "$scripts"/*
	apt_get install --print-uris $packages
	apt_get download --print-uris $kernel_packages
} | sha256sum)
if [ -e ../inputs ] && [ "$(<../inputs)" = "$inputs" ]; then
	exit 0
fi

echo "building the guest with ${kernel_packages%%$'\n'*} in $guest"
rm -f ../inputs ../root.img ../booted-*
apt_get install --download-only $packages
apt_get download $kernel_packages
unpack root archives/*.deb
unpack kernel ./*.deb
cp "$(find kernel -type f -name 'vmlinuz*' -print -quit)" ../vmlinuz

copy_modules initrd/modules $modules
cp root/bin/busybox "$scripts/init" initrd
(cd initrd && find . | ./busybox cpio -o -H newc 2>/dev/null) >../initrd.cpio

mkdir -p root/{dev,proc,sys,mnt,opt,run,tmp,var,root}
for name in $(root/bin/busybox --list); do
	[ -e "root/bin/$name" ] || [ -e "root/sbin/$name" ] || ln -sf busybox "root/bin/$name"
done
ln -s /opt/granary root/bin/granary
cp "$scripts/start" "$scripts/agent" root
mkfs.ext4 -q -O ^has_journal -d root ../root.img 400M >/dev/null

echo "$inputs" >../inputs
rm -rf "$guest/build"
