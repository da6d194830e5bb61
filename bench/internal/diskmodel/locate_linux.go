package diskmodel

import (
	"fmt"
	"math"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// LocateFile returns the ranges of its disk that hold the bytes of a file or directory from offset start up to end,
// in the file's order. It syncs nothing, and so omits data that has no place yet, as well as holes.
//
// Source: FS_IOC_FIEMAP, in Linux's Documentation/filesystems/fiemap.rst.
func LocateFile(path string, start, end int64) (ranges []Range, err error) {
	const (
		fiemap      = 0xc020660b
		flagUnknown = 0x2
		flagInline  = 0x200
	)
	for start < end {
		var query struct {
			start, length         int64
			_, found, capacity, _ uint32
			extents               [64]struct {
				logical, physical, length, _, _ int64
				flags, _, _, _                  uint32
			}
		}
		query.start = start
		query.length = end - start
		query.capacity = uint32(len(query.extents))
		if err := callIoctl(path, fiemap, unsafe.Pointer(&query)); err != nil {
			return nil, fmt.Errorf("list the extents of %s: %w", path, err)
		}
		for _, e := range query.extents[:query.found] {
			if e.flags&(flagUnknown|flagInline) == 0 {
				shift := e.physical - e.logical
				ranges = append(ranges, Range{shift + max(start, e.logical), shift + min(end, e.logical+e.length)})
			}
			start = e.logical + e.length
		}
		if query.found < query.capacity {
			break
		}
	}
	return ranges, nil
}

// LocateFreeSpace returns the ranges that the file system has not allocated.
//
// Source: ioctl_getfsmap(2).
func (d *Disk) LocateFreeSpace() (ranges []Range, err error) {
	const (
		getfsmap         = 0xc0c0583b
		flagSpecialOwner = 0x10
		flagLast         = 0x20
		ownerFree        = 1
	)
	type record struct {
		device, flags                            uint32
		physical, owner, offset, length, _, _, _ uint64
	}
	var query struct {
		_, _, capacity, found uint32
		_                     [6]uint64
		after, upTo           record
		records               [256]record
	}
	query.capacity = uint32(len(query.records))
	query.upTo = record{
		device:   math.MaxUint32,
		flags:    math.MaxUint32,
		physical: math.MaxUint64,
		owner:    math.MaxUint64,
		offset:   math.MaxUint64,
	}
	for {
		if err := callIoctl(d.Dir, getfsmap, unsafe.Pointer(&query)); err != nil {
			return nil, fmt.Errorf("list the free space of %s: %w", d.Dir, err)
		}
		for _, r := range query.records[:query.found] {
			if r.flags&flagSpecialOwner != 0 && r.owner == ownerFree {
				ranges = append(ranges, Range{int64(r.physical), int64(r.physical + r.length)})
			}
			query.after = r
		}
		if query.found == 0 || query.after.flags&flagLast != 0 {
			return ranges, nil
		}
	}
}

func callIoctl(path string, request uintptr, argument unsafe.Pointer) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(argument)); errno != 0 {
		return errno
	}
	return nil
}
