//go:build !linux

package diskfs

// blockDevice is not examined outside Linux, where a Probe relies on the file system to report a detached device.
type blockDevice struct{}

func findBlockDevice(string) blockDevice { return blockDevice{} }

func (blockDevice) check(string) error { return nil }

func (blockDevice) isOneRotationalDrive() bool { return false }

// ListBranches returns nil on this system.
func ListBranches(string) []string { return nil }
