//go:build linux

package kernel

import (
	"crypto/rand"
	"strings"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

// storageStack is a way to put a file system on a partition. Its scripts find the partition in $partition.
type storageStack struct {
	format string // creates the file system, and leaves it ready to be mounted
	reopen string // makes it ready again after the drive has returned
	device string
}

var (
	plainExt4 = storageStack{
		format: mkfsExt4 + "$partition",
		device: "$partition",
	}
	plainBtrfs = storageStack{
		format: "mkfs.btrfs --quiet --nodiscard $partition",
		device: "$partition",
	}
	ext4OnLVM = storageStack{
		format: "vgcreate usb $partition; lvcreate -l 100%FREE -n blocks usb; " + mkfsExt4 + "/dev/usb/blocks",
		reopen: "vgchange --activate n usb; vgchange --activate y usb",
		device: "/dev/usb/blocks",
	}
	ext4OnLUKS = storageStack{
		format: `echo passphrase >/run/key
			cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --offset 2048 $partition /run/key
			cryptsetup open --key-file /run/key $partition blocks
			` + mkfsExt4 + "/dev/mapper/blocks",
		reopen: "cryptsetup close blocks; cryptsetup open --key-file /run/key $partition blocks",
		device: "/dev/mapper/blocks",
	}
)

// withoutUdev makes the tools of the device mapper create their device files themselves.
const withoutUdev = "export DM_DISABLE_UDEV=1\n"

// checkUnplugging pulls the USB cable of an idle node's block disk. The node must report that and release the
// stale mount. When the disk is mounted again, it must use it without a restart.
func (s storageStack) checkUnplugging(t *trial) {
	t.mountDataDrive()
	d := t.addDrive("blocks", usb)
	prepareAndMount := func(script string) {
		t.shell(withoutUdev + "partition=" + d.partition + "\n" + script +
			"\nmount --mkdir -o noatime " + s.device + " " + blockMount)
	}
	prepareAndMount(s.format)
	t.configureNode(blockDir)
	t.startNode()
	t.initSingleNode()

	// As on a node that has long been idle, nothing remains to be written, the objects have left the page
	// cache, and the node's probe has had time to bring its own files back into it. No I/O error then gives
	// the missing drive away.
	t.shell("sync; echo 1 >/proc/sys/vm/drop_caches")
	t.Sleep(5 * time.Second)
	t.awaitHealthy()

	t.unplug(d)
	t.awaitDiskWarning()
	t.awaitShell("the release of the stale mount", "umount "+blockMount)

	t.plugIn(d)
	prepareAndMount(s.reopen)
	t.expectRecovery()
}

// awaitDiskWarning waits until the running node reports the failure of its block disk.
func (t *trial) awaitDiskWarning() {
	// The probe runs every few seconds. With a much longer wait, a background job could notice the failure in
	// its place.
	const timeout = 40 * time.Second
	t.awaitStatus(t.node, timeout, "the warning disk-failed", func(s statusapi.Status) bool {
		for _, w := range s.Warnings {
			if w.Kind == "disk-failed" {
				return s.Health.State != diagnosis.Healthy
			}
		}
		return false
	})
}

// createThinVolumes creates a pool of 32 MiB on $partition, with the volumes thin0 and thin1 of 1 GiB each.
// As on a volume that has been in use, the beginning of thin0 is allocated, so ext4 can update its tables in
// a full pool.
const createThinVolumes = withoutUdev + `
	dmsetup create index --table "0 8192 linear $partition 0"
	dmsetup create space --table "0 65536 linear $partition 8192"
	dmsetup create pool --table "0 65536 thin-pool /dev/mapper/index /dev/mapper/space 128 0 1 error_if_no_space"
	for n in 0 1; do
		dmsetup message pool 0 "create_thin $n"
		dmsetup create thin$n --table "0 2097152 thin /dev/mapper/pool $n"
	done
	dd if=/dev/zero of=/dev/mapper/thin0 bs=1M count=4 oflag=direct
	` + mkfsExt4 + "/dev/mapper/thin0"

// checkFullThinPool lets a checkpoint fail because another volume has filled the pool. The node is started again
// without a reboot, and must still have all objects after the next one.
//
// When a write into a hole fails, ext4 leaves the extent marked as unwritten. Later writes to the cached
// pages succeed, and so do their syncs, but the extent reads as zeros once the cache is gone.
func checkFullThinPool(t *trial) {
	const mount = "mount --mkdir /dev/mapper/thin0 " + dataDir
	t.shell("partition=" + t.addDrive("pool", scsi).partition + "\n" + createThinVolumes)
	t.shell(mount)
	t.configureNode(dataDir + "/blocks")
	t.startNode()
	t.initSingleNode()

	output, _ := t.tryShell("sync; dd if=/dev/zero of=/dev/mapper/thin1 bs=1M oflag=direct")
	if !strings.Contains(output, "No space left") {
		t.Fatalf("the pool did not fill: %s", output)
	}

	// These objects fit into space that the log already has, but their checkpoint has to grow the tree. It
	// normally runs during the stop. If a periodic one comes first, the node exits early, and the remaining
	// uploads fail.
	for range 45 {
		if err := t.putObject(0, rand.Text(), treeObjectSize); err != nil {
			t.record("the upload failed: %v", err)
		}
	}
	if t.stopNode() == "0" {
		t.Fatalf("the node stopped without an error, although its last checkpoint had no space")
	}

	t.shell(withoutUdev + `dmsetup remove thin1
		dmsetup message pool 0 "delete 1"
		dmsetup suspend pool
		dmsetup resume pool`)
	t.startNode()
	t.expectRecovery()
	if code := t.stopNode(); code != "0" {
		t.Fatalf("the node stopped with exit code %s, although the pool has space again", code)
	}

	t.shell("umount " + dataDir + "; " + mount) // for the file system, this is a reboot
	t.startNode()
	t.expectRecovery()
}
