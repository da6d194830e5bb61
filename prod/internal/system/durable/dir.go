package durable

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// Dir is an open directory. Its methods are like the functions of package os, but they look up a path below the
// directory through its descriptor. They therefore reach the same files after the directory has been renamed or
// unmounted, and never touch one that has taken its place. Unlike os.Root, a Dir follows symbolic links, except
// as NoFollow describes.
//
// The zero Dir accepts any path, and looks it up as package os does. A Dir is safe for concurrent use.
type Dir struct {
	file     *os.File
	noFollow bool
}

// NoFollow returns the same directory, but opening a file through it fails with syscall.ELOOP if that file is a
// symbolic link. Links to directories are still followed.
func (d Dir) NoFollow() Dir { return Dir{file: d.file, noFollow: true} }

// OpenDir opens a directory. The paths that are passed to its methods must begin with path.
func OpenDir(path string) (Dir, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
	return Dir{file: file}, err
}

// Close releases the directory. Files that were opened through it stay open.
func (d Dir) Close() error { return d.file.Close() }

// IsAtPath reports whether the path that was passed to OpenDir still leads to the directory.
func (d Dir) IsAtPath() bool { return Dir{}.LeadsTo(d.file.Name(), d.file) }

// LeadsTo reports whether a path is known to name an open file.
func (d Dir) LeadsTo(path string, f *os.File) bool {
	opened, openedErr := f.Stat()
	current, currentErr := d.Stat(path)
	if openedErr != nil || currentErr != nil {
		return false
	}
	stat := opened.Sys().(*syscall.Stat_t)
	return stat.Dev == current.Dev && stat.Ino == current.Ino
}

// IgnoreEINTR repeats a system call for as long as a signal interrupts it.
func IgnoreEINTR(call func() error) error {
	for {
		if err := call(); err != unix.EINTR {
			return err
		}
	}
}

// callAt makes a system call with the directory's descriptor, and the name of path relative to it.
func (d Dir) callAt(op, path string, call func(dir int, name string) error) (err error) {
	retry := func(dir int) { err = IgnoreEINTR(func() error { return call(dir, d.relativeName(path)) }) }
	if d.file == nil {
		retry(unix.AT_FDCWD)
	} else if conn, _ := d.file.SyscallConn(); conn.Control(func(fd uintptr) { retry(int(fd)) }) != nil {
		err = errors.New("the directory is closed")
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: path, Err: err}
	}
	return nil
}

func (d Dir) relativeName(path string) string {
	if d.file == nil {
		return path
	}
	name, err := filepath.Rel(d.file.Name(), path)
	if err != nil || !filepath.IsLocal(name) {
		panic(fmt.Sprintf("durable: %s is not in %s", path, d.file.Name()))
	}
	return name
}

// OpenFile is like os.OpenFile.
func (d Dir) OpenFile(path string, flag int, perm fs.FileMode) (f *os.File, err error) {
	if d.noFollow && flag&unix.O_DIRECTORY == 0 {
		flag |= unix.O_NOFOLLOW
	}
	err = d.callAt("open", path, func(dir int, name string) error {
		fd, err := unix.Openat(dir, name, flag|unix.O_CLOEXEC, uint32(perm))
		if err == nil {
			f = os.NewFile(uintptr(fd), path)
		} else if flag&unix.O_NOFOLLOW != 0 && (err == unix.ELOOP || err == unix.EMLINK) { // FreeBSD uses EMLINK
			return fmt.Errorf("%w (none is allowed here: replace the link with the file itself)", unix.ELOOP)
		}
		return err
	})
	return f, err
}

// Open is like os.Open.
func (d Dir) Open(path string) (*os.File, error) { return d.OpenFile(path, os.O_RDONLY, 0) }

func (d Dir) openSubdir(path string) (*os.File, error) {
	return d.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
}

// ReadFile is like os.ReadFile. After an error, it returns the bytes that it could read.
func (d Dir) ReadFile(path string) ([]byte, error) {
	f, err := d.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var content bytes.Buffer
	if info, err := f.Stat(); err == nil {
		content.Grow(int(info.Size()) + bytes.MinRead)
	}
	_, err = content.ReadFrom(f)
	return content.Bytes(), err
}

// ListNames returns the sorted names of the entries of a directory.
func (d Dir) ListNames(path string) ([]string, error) {
	f, err := d.openSubdir(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(0)
	slices.Sort(names)
	return names, err
}

// Stat is like os.Stat.
func (d Dir) Stat(path string) (stat unix.Stat_t, err error) {
	err = d.callAt("stat", path, func(dir int, name string) error { return unix.Fstatat(dir, name, &stat, 0) })
	return stat, err
}

// IsSymlink reports whether path is a symbolic link.
func (d Dir) IsSymlink(path string) bool {
	var stat unix.Stat_t
	err := d.callAt("lstat", path, func(dir int, name string) error {
		return unix.Fstatat(dir, name, &stat, unix.AT_SYMLINK_NOFOLLOW)
	})
	return err == nil && stat.Mode&unix.S_IFMT == unix.S_IFLNK
}

// Mkdir creates a directory with mode 0700, and does not sync its parent.
func (d Dir) Mkdir(path string) error {
	return d.callAt("mkdir", path, func(dir int, name string) error { return unix.Mkdirat(dir, name, 0o700) })
}

// Rename is like os.Rename.
func (d Dir) Rename(from, to string) error {
	return d.callAt("rename", from, func(dir int, name string) error {
		return unix.Renameat(dir, name, dir, d.relativeName(to))
	})
}

// Move is like Rename for a file that fits in memory, but falls back to a durable copy if the directories are on
// different disks. A union of disks may put a new directory on any of them.
func (d Dir) Move(from, to string) error {
	if err := d.Rename(from, to); !errors.Is(err, unix.EXDEV) {
		return err
	}
	content, err := d.ReadFile(from)
	if err == nil {
		err = d.WriteFile(to, content, func(string) error { return nil })
	}
	if err != nil {
		return err
	}
	return d.Remove(from)
}

// Remove deletes a file or an empty directory. It ignores a missing one.
func (d Dir) Remove(path string) error {
	return d.callAt("remove", path, func(dir int, name string) error {
		err := unix.Unlinkat(dir, name, 0)
		if err == nil || err == unix.ENOENT {
			return nil
		}
		// Systems disagree about the error for unlinking a directory, but not about this one.
		if dirErr := unix.Unlinkat(dir, name, unix.AT_REMOVEDIR); dirErr != unix.ENOTDIR {
			return dirErr
		}
		return err
	})
}

// RemoveAll is like os.RemoveAll.
func (d Dir) RemoveAll(path string) error {
	err := d.Remove(path)
	if !errors.Is(err, unix.ENOTEMPTY) {
		return err
	}
	names, err := d.ListNames(path)
	for _, name := range names {
		err = errors.Join(err, d.RemoveAll(filepath.Join(path, name)))
	}
	return errors.Join(err, d.Remove(path))
}
