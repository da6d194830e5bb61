package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// BlockDisk is a parsed entry of data.disks.
type BlockDisk struct {
	Path string
	// Capacity is the disk's weight relative to the other disks, in bytes. Zero drains the disk, and a
	// negative value means the size of the disk.
	Capacity Size
}

// disksMax is the maximum number of block disks per node.
const disksMax = 64

// ParseBlockDisk parses an entry of data.disks, which is PATH or PATH=SIZE.
func ParseBlockDisk(s string) (BlockDisk, error) {
	path, size, sized := strings.Cut(s, "=")
	d := BlockDisk{Path: path, Capacity: -1}
	if path == "" {
		return d, fmt.Errorf("%.60q: expected a directory, optionally with a capacity, such as /mnt/b=4T", s)
	}
	if sized {
		var err error
		if d.Capacity, err = ParseSize(size); err != nil {
			return d, fmt.Errorf("%.60q: %w", s, err)
		}
		if err := checkRange(d.Capacity, 0, 1<<60); err != nil {
			return d, fmt.Errorf("%.60q: %w", s, err)
		}
	}
	return d, nil
}

// BlockDisks parses Disks. It returns nil if Disks is empty.
//
// Errors: all problems are joined: too many disks, a malformed entry, a duplicate directory, or no disk with
// a nonzero capacity.
func (d Data) BlockDisks() (list []BlockDisk, err error) {
	var errs []error
	if len(d.Disks) > disksMax {
		errs = append(errs, fmt.Errorf("%d disks are listed, but the maximum is %d", len(d.Disks), disksMax))
	}

	allDraining := len(d.Disks) > 0
	for _, text := range d.Disks {
		disk, err := ParseBlockDisk(text)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		same := func(o BlockDisk) bool { return filepath.Clean(o.Path) == filepath.Clean(disk.Path) }
		if slices.ContainsFunc(list, same) {
			errs = append(errs, fmt.Errorf("%.60q is listed twice", disk.Path))
		}
		allDraining = allDraining && disk.Capacity == 0
		list = append(list, disk)
	}

	if allDraining && len(errs) == 0 {
		errs = append(errs, errors.New("every disk has capacity 0: at least one disk must accept blocks"))
	}
	return list, errors.Join(errs...)
}
