//go:build linux

package kernel

import (
	"fmt"
	"os"
	"regexp"
	"strings"

	"granary/core/api/admin/statusapi"
)

const (
	guidePath    = "docs/how-to/disks.md"
	guideSection = "USB disks"
	unitPath     = "prod/package/debian/granary.service"
)

// checkDisksReturnUnderSystemd runs the packaged service with its data directory and its blocks on two USB
// disks, which are set up with the lines of the guide. Whenever they return, the node must recover without a
// command.
func checkDisksReturnUnderSystemd(t *trial) {
	data, blocks := t.addDrive("data", usb), t.addDrive("blocks", usb)
	commands := t.applyGuide()
	for mountPoint, d := range map[string]*drive{dataDir: data, blockMount: blocks} {
		uuid := t.shell(fmt.Sprintf("findmnt --fstab -no SOURCE %s | cut -d= -f2", mountPoint))
		t.shell(mkfsExt4 + "-E root_owner=99:99 -U " + uuid + " " + d.partition)
	}
	t.configureNode(blockDir)

	t.record("the machine boots with both disks")
	t.startSystemd()
	t.awaitService()
	t.shell(commands)
	t.initSingleNode()

	// On a real machine, systemd tries to unmount the disk before the node has closed its files. In the
	// emulator it is too slow for that, unless the node is held back.
	t.record("the block disk returns before the node has noticed its absence")
	processID := t.shell("pidof granary")
	t.shell("kill -STOP " + processID)
	t.unplug(blocks)
	t.shell("udevadm settle")
	t.plugIn(blocks)
	t.awaitShell("the new mount", "grep '^"+blocks.partition+" ' /proc/"+processID+"/mounts")
	t.shell("kill -CONT " + processID)
	t.awaitShell("the node to open the new mount", "ls -l /proc/"+processID+"/fd | grep "+blockDir+"/LOCK")
	t.expectRecovery()

	t.record("the disk of the data directory drops out for a moment")
	t.unplug(data)
	t.shell("udevadm settle")
	t.plugIn(data)
	t.awaitShell("the exit of the old process", "test ! -e /proc/"+processID)
	t.expectRecovery()

	t.record("both disks stay away, and the service is started without them")
	t.unplug(blocks)
	t.awaitDiskWarning()
	t.unplug(data)
	t.awaitShell("the removal of the stale mount", "! grep "+dataDir+" /proc/mounts")
	if _, err := t.tryShell("systemctl start granary"); err == nil {
		t.Fatalf("the service started without the disk of its data directory")
	}

	t.record("the node starts without its block disk, which returns last")
	t.plugIn(data)
	t.awaitService()
	t.awaitDiskWarning()
	if files := t.shell("ls -A " + blockMount); files != "" {
		t.Fatalf("the node wrote to the bare mount point: %s", files)
	}
	t.plugIn(blocks)
	t.expectRecovery()
}

var (
	// guideFile matches a code block that begins with the path of a file, as a comment.
	guideFile    = regexp.MustCompile("(?s)```\\w*\n# (/etc/\\S+)\n(.*?)```")
	guideCommand = regexp.MustCompile(`(?m)^\$ sudo (.*\n)`)
)

// applyGuide adds the lines of the guide to their files in the guest, and returns the guide's commands.
func (t *trial) applyGuide() (commands string) {
	page := t.Get(os.ReadFile(guidePath))
	_, section, _ := strings.Cut(string(page), "\n## "+guideSection+"\n")
	section, _, _ = strings.Cut(section, "\n## ")

	files := guideFile.FindAllStringSubmatch(section, -1)
	if len(files) == 0 {
		t.Fatalf("%s has no configuration in a section %q", guidePath, guideSection)
	}
	for _, match := range files {
		t.appendToFile(match[1], match[2])
	}
	for _, match := range guideCommand.FindAllStringSubmatch(section, -1) {
		commands += match[1]
	}
	return commands
}

// startSystemd installs the packaged unit, and lets systemd boot into it. Units and generators that have
// nothing to do with disks are masked, because they only cost time.
func (t *trial) startSystemd() {
	unit := t.Get(os.ReadFile(unitPath))
	t.appendToFile("/etc/systemd/system/granary.service", string(unit))
	t.appendToFile("/etc/passwd", "root:x:0:0::/:\ngranary:x:99:99::/:")
	t.appendToFile("/etc/group", "root:x:0:\ngranary:x:99:")
	t.shell(`mkdir -p /etc/systemd/system-generators /var/tmp /var/log
		tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
		cd /lib/systemd/system
		for unit in sysinit.target.wants/* sockets.target.wants/* timers.target systemd-remount-fs.service; do
			case $unit in *udevd* | *journald*) continue; esac
			ln -sf /dev/null /etc/systemd/system/${unit##*/}
		done
		for generator in $(ls ../system-generators | grep -v fstab); do
			ln -s /dev/null /etc/systemd/system-generators/$generator
		done
		echo /lib/systemd/systemd --unit=granary.service --show-status=no >/run/next-init`)
	t.awaitShell("udev", "test -e /run/udev/control && udevadm control --ping")
	t.shell("udevadm trigger --action=add --subsystem-match=block --sysname-match='sd*'")
}

// awaitService waits until the node answers, whatever its health.
func (t *trial) awaitService() {
	t.awaitStatus(t.node, stepTimeout, "the start of the service", func(statusapi.Status) bool { return true })
}
