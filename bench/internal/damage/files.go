//go:build linux

package damage

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// treeCopier copies files and folders with their holes, modification times and hard links.
type treeCopier struct {
	// allocate also reproduces space that a file has reserved without writing to it.
	allocate bool
	copies   map[fileID]string
}

type fileID struct{ device, inode uint64 }

// copyTree copies a file, or merges a folder into the destination. An existing file is overwritten in place.
func (c *treeCopier) copyTree(to, from string) error {
	return filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		dest := to + path[len(from):]
		switch {
		case err != nil:
			return err
		case e.IsDir():
			if err := os.Mkdir(dest, 0o700); !errors.Is(err, fs.ErrExist) {
				return err
			}
			return nil
		case e.Type() == fs.ModeSocket:
			return unix.Mknod(dest, unix.S_IFSOCK|0o600, 0)
		}
		return c.copyFile(dest, path)
	})
}

func (c *treeCopier) copyFile(to, from string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	info, err := source.Stat()
	if err != nil {
		return err
	}

	// A link fails if the destinations are on different file systems. A node makes a copy in that case too.
	stat := info.Sys().(*syscall.Stat_t)
	id := fileID{stat.Dev, stat.Ino}
	if first, ok := c.copies[id]; ok && os.Link(first, to) == nil {
		return nil
	}
	if c.copies == nil {
		c.copies = map[fileID]string{}
	}
	c.copies[id] = to

	dest, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if c.allocate && info.Size() > 0 && stat.Blocks*512 >= info.Size() {
		err = unix.Fallocate(int(dest.Fd()), 0, 0, info.Size())
	}
	return errors.Join(err, copyExtents(dest, source), dest.Truncate(info.Size()), dest.Close(),
		os.Chtimes(to, info.ModTime(), info.ModTime()))
}

// copyExtents copies the parts of a file that are not holes.
func copyExtents(dest, source *os.File) error {
	for end := int64(0); ; {
		start, err := source.Seek(end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return nil
		}
		if err == nil {
			end, err = source.Seek(start, unix.SEEK_HOLE)
		}
		if err == nil {
			_, err = io.Copy(io.NewOffsetWriter(dest, start), io.NewSectionReader(source, start, end-start))
		}
		if err != nil {
			return err
		}
	}
}

// clearDir removes the entries of a folder.
func clearDir(path string) error {
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(path, e.Name())))
	}
	return err
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// sizeOf returns the number of bytes of a file or of entries of a folder, and 0 if it cannot be read.
func sizeOf(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	if info.IsDir() {
		entries, _ := os.ReadDir(path)
		return int64(len(entries))
	}
	return info.Size()
}
