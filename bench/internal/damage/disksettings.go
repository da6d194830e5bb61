//go:build linux

package damage

import (
	"path/filepath"
	"slices"
	"strings"
)

// These kinds of damage change no file. They are edits of the disk settings, right and wrong ones, by an operator who
// has bought another disk.

func needsBlockDisk(v *victim) string {
	if !slices.Contains(v.disks, v.path) {
		return "the settings name only block disks"
	}
	return ""
}

// mountNewDisk mounts an empty file system, and returns its path.
func (v *victim) mountNewDisk() (string, error) {
	path := filepath.Join(v.machine.dir, "disk3")
	return path, mountDisk(path)
}

func (v *victim) otherDisks() []string {
	return slices.DeleteFunc(slices.Clone(v.disks), func(path string) bool { return path == v.path })
}

// setDisks replaces the disk settings for the next start.
func (v *victim) setDisks(blockDir string, disks ...string) {
	v.machine.Setenv("GRANARY_DATA_BLOCK_DIR=" + blockDir)
	v.machine.Setenv("GRANARY_DATA_DISKS=" + strings.Join(disks, ","))
}

func addDisk(v *victim) error {
	added, err := v.mountNewDisk()
	v.setDisks("", append(v.otherDisks(), v.path, added)...)
	return err
}

func drainDisk(v *victim) error {
	added, err := v.mountNewDisk()
	v.setDisks("", append(v.otherDisks(), v.path+"=0", added)...)
	return err
}

// omitDisk lists the new disk in place of the victim.
func omitDisk(v *victim) error {
	added, err := v.mountNewDisk()
	v.setDisks("", append(v.otherDisks(), added)...)
	v.undo = func() error {
		v.setDisks("", append(v.otherDisks(), v.path, added)...)
		return nil
	}
	return err
}

// redirectBlockDir makes the new disk the only one, without moving the blocks.
func redirectBlockDir(v *victim) error {
	err := omitDisk(v)
	v.setDisks(filepath.Join(v.machine.dir, "disk3"))
	return err
}
