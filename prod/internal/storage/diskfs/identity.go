package diskfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// IdentifyFileSystem returns an ID of the file system that holds a path. It is the same for all users and containers of
// a machine until that restarts, and differs between machines. Each Btrfs subvolume and ZFS dataset has its own ID.
func IdentifyFileSystem(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	machine := strings.TrimSpace(string(bootID))
	if err != nil { // only Linux has that file
		machine, err = os.Hostname()
	}
	return fmt.Sprintf("%s/%d", machine, info.Sys().(*syscall.Stat_t).Dev), err
}

// FindMountPoint returns the topmost directory of the file system that holds a path, or would hold it if it were
// created. The result is absolute and has no symbolic links. Bind mounts within one file system do not count, so a
// service in a sandbox gets the same result as a command outside of it.
func FindMountPoint(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	dir, err := filepath.EvalSymlinks(path)
	if errors.Is(err, os.ErrNotExist) {
		return FindMountPoint(filepath.Dir(path))
	}
	if err != nil {
		return "", err
	}

	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		var own, parent syscall.Stat_t
		if err := errors.Join(syscall.Stat(dir, &own), syscall.Stat(filepath.Dir(dir), &parent)); err != nil {
			return "", fmt.Errorf("find the mount point of %s: %w", path, err)
		}
		if own.Dev != parent.Dev {
			break
		}
	}
	return dir, nil
}

// FindNeighbor names what a directory shares its disk with: "the system", or the first such directory of others. It
// returns "" if the directory has a disk of its own, or would have if it were created.
func FindNeighbor(path string, others []string) (string, error) {
	mount, err := FindMountPoint(path)
	if err != nil {
		return "", err
	}
	if sharesSpace("/", mount) {
		return "the system", nil
	}
	if i := slices.IndexFunc(others, func(other string) bool { return sharesSpace(other, mount) }); i >= 0 {
		return others[i], nil
	}
	return "", nil
}

// sharesSpace reports whether two directories exist, and are on one file system or in one pool.
func sharesSpace(a, b string) bool {
	var first, second syscall.Stat_t
	if syscall.Stat(a, &first) != nil || syscall.Stat(b, &second) != nil {
		return false
	}
	pool := FindFileSystem(a).Pool
	return first.Dev == second.Dev || (pool != "" && pool == FindFileSystem(b).Pool)
}

// MountPoint returns the result of FindMountPoint from the time of Open, or "" if that has failed. It needs no I/O.
func (d *Disk) MountPoint() string { return d.mount }

// MeasureFileSystem returns the mount point of the file system that contains path, and the bytes that all files take on
// it. Where only a part of the file system is mounted, as in a container, the mount point is that of the part.
func MeasureFileSystem(path string) (mountPoint string, used int64, err error) {
	stats, err := statFileSystem(path)
	if err != nil {
		return "", 0, err
	}
	mountPoint, err = FindMountPoint(path)
	return mountPoint, int64(stats.Blocks-stats.Bfree) * blockUnit(stats), err
}

// FileSystem describes a mounted file system. The zero value stands for an unknown one, as outside Linux.
type FileSystem struct {
	// Type is the name in the mount table, such as ext4 or fuse.mergerfs.
	Type string
	// Pool is the same for all datasets of a ZFS pool, and for all subvolumes of a Btrfs file system, which share their
	// free space. It is empty for other types.
	Pool string
}

// unionTypes are the file systems that merge the directories of several disks. shfs is Unraid's /mnt/user.
var unionTypes = []string{"fuse.mergerfs", "fuse.shfs", "fuse.mhddfs", "fuse.unionfs", "fuse.unionfs-fuse"}

// FindFileSystem returns the file system that holds a path, or would hold it if it were created.
func FindFileSystem(path string) FileSystem {
	top, _ := FindMountPoint(path) // whoever uses the path reports the error
	return LookUpMount(top)
}

// FileSystem returns the result of FindFileSystem from the time of Open. It needs no I/O.
func (d *Disk) FileSystem() FileSystem { return d.fileSystem }

// IsUnion reports whether the file system is a union of disks. It then stays mounted if one of them is missing, and
// merely lacks that disk's files.
func (fs FileSystem) IsUnion() bool { return slices.Contains(unionTypes, fs.Type) }

// SnapshotCommand returns a command that shows the file system's own snapshots, or "" if it cannot have any.
func (fs FileSystem) SnapshotCommand() string {
	return map[string]string{"zfs": "zfs list -o space", "btrfs": "sudo btrfs subvolume list -s MOUNTPOINT"}[fs.Type]
}

// IsRemote reports whether the file system is a network share.
func (fs FileSystem) IsRemote() bool {
	return slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3", "fuse.sshfs"}, fs.Type)
}

// MountTable is the file that lists the mounts of this process. Tests replace it, since mounting needs root.
var MountTable = "/proc/self/mountinfo"

// Fstab is the file that lists the mounts that the machine should have. Tests replace it.
var Fstab = "/etc/fstab"

// FindFstabMount returns the innermost mount point at or above a clean, absolute path that Fstab or an enabled mount
// unit of systemd lists, or "". It ignores bind mounts, as FindMountPoint does. Sources of the formats: fstab(5) and
// systemd.mount(5).
func FindFstabMount(path string) (mount string) {
	consider := func(point, options string) {
		point = filepath.Clean(point)
		if !strings.Contains(options, "bind") && strings.HasPrefix(path+"/", point+"/") && len(point) > len(mount) {
			mount = point
		}
	}
	table, _ := os.ReadFile(Fstab) // containers often have none
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); len(fields) >= 4 && !strings.HasPrefix(fields[0], "#") {
			consider(mountPathDecoder.Replace(fields[1]), fields[3])
		}
	}

	units, _ := filepath.Glob(filepath.Join(filepath.Dir(Fstab), "systemd/system/*.target.*/*.mount"))
	for _, unit := range units {
		text, _ := os.ReadFile(unit) // the link may have outlived its unit
		settings := map[string]string{}
		for line := range strings.Lines(string(text)) {
			key, value, _ := strings.Cut(line, "=")
			settings[strings.TrimSpace(key)] = strings.TrimSpace(value)
		}
		consider(settings["Where"], settings["Options"])
	}
	return mount
}

var mountPathDecoder = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// LookUpMount returns the innermost mount around an absolute path. Unlike FindFileSystem, it follows no symbolic links,
// and so cannot hang on a failed disk or share. A bind mount, such as the volume of a container, has the device, the
// type and the source of its origin. Source of the format: proc_pid_mountinfo(5).
func LookUpMount(path string) (found FileSystem) {
	table, _ := os.ReadFile(MountTable) // only Linux has it
	longest := 0
	for line := range strings.Lines(string(table)) {
		before, after, _ := strings.Cut(line, " - ")
		mount, origin := strings.Split(before, " "), strings.Split(after, " ")
		if len(mount) < 5 || len(origin) < 2 {
			continue
		}

		// Of several mounts at one point, the last hides the others.
		prefix := strings.TrimSuffix(mountPathDecoder.Replace(mount[4]), "/") + "/"
		if len(prefix) >= longest && path != "" && strings.HasPrefix(path+"/", prefix) {
			// Unlike stat, the table has the same device number for all subvolumes of Btrfs.
			zfsPool, _, _ := strings.Cut(origin[1], "/")
			pools := map[string]string{"zfs": zfsPool, "btrfs": mount[2]}
			longest, found = len(prefix), FileSystem{Type: origin[0], Pool: pools[origin[0]]}
		}
	}
	return found
}
