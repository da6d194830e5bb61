// Package kernel implements "bench kernel", which tests a node on Debian's stable and newest kernels, with the faults
// that only a whole machine can have. The machine is a QEMU guest. It is emulated in software, so it needs no KVM, but
// is too slow for anything that is timed.
//
// The scenarios are:
//
//   - suspend: the machine is suspended to RAM during an upload.
//   - pause: the virtual machine of one of three nodes is paused during an upload.
//   - usb-ext4, usb-lvm, usb-luks and usb-btrfs: the block disk of an idle node is unplugged, and returns.
//   - thin: the pool of the data directory's thin volume is full for a while.
//   - systemd: the packaged service gets its USB disks back by itself, with the lines of docs/how-to/disks.md.
//
// guest/build.sh builds a guest for each kernel from Debian's packages. The guest is booted once, without granary or
// its disks, and its state is saved in the cache. Each scenario resumes that state, in a network namespace of its own.
// Clients, commands and other nodes run outside the guest, where they cost far less CPU time.
//
// After a failure, the scenario's directory has the guest's console, a transcript of its commands, and the node's log.
package kernel
