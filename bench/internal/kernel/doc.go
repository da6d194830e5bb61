// Package kernel tests a node on Debian's stable and newest kernels, with the faults that only a whole machine can
// have. The machine is a QEMU guest. It is emulated in software, so it needs no KVM, but is too slow for anything that
// is timed. "make check-kernel" runs the tests; see package proctest for their flags.
//
// guest/build.sh builds a guest for each kernel from Debian's packages. The guest is booted once, without granary or
// its disks, and its state is saved in the cache. Each test resumes that state, in a network namespace of its own.
// Clients, commands and other nodes run outside the guest, where they cost far less CPU time.
//
// After a failure, the test's directory has the guest's console, a transcript of its commands, and the node's log.
package kernel
