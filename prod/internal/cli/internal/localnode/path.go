package localnode

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/durable"
)

// linksMax is the number of symbolic links that a path may pass through, as in Linux.
const linksMax = 40

// resolvedPath is a directory entry that was found one component at a time, through open directories. Whoever controls
// a part of the path therefore cannot redirect it afterwards.
type resolvedPath struct {
	parent *os.File
	name   string
	stat   *unix.Stat_t // nil if the entry does not exist; never that of a symbolic link
	links  []followedLink
}

// followedLink is a symbolic link on a path.
type followedLink struct {
	path       string
	controller int // the user other than root who can replace it, or 0
}

// resolvePath follows a path to its last component, which need not exist. The result must be closed.
func resolvePath(path string) (_ *resolvedPath, err error) {
	path, err = filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	p := &resolvedPath{}
	if p.parent, err = os.Open("/"); err != nil {
		return nil, err
	}
	if err := p.walk(splitPath(path)); err != nil {
		p.close()
		return nil, &fs.PathError{Op: "open", Path: filepath.Join(p.parent.Name(), p.name), Err: err}
	}
	return p, nil
}

// splitPath returns the components of a path, of which the first is "/" if it is absolute.
func splitPath(path string) []string {
	names := strings.FieldsFunc(path, func(c rune) bool { return c == '/' })
	if filepath.IsAbs(path) {
		return slices.Insert(names, 0, "/")
	}
	return names
}

func (p *resolvedPath) walk(names []string) error {
	for len(names) > 0 {
		p.name, names = names[0], names[1:]
		var stat unix.Stat_t
		err := unix.Fstatat(int(p.parent.Fd()), p.name, &stat, unix.AT_SYMLINK_NOFOLLOW)
		switch {
		case errors.Is(err, fs.ErrNotExist) && len(names) == 0:
			return nil
		case err != nil:
			return err
		case stat.Mode&unix.S_IFMT == unix.S_IFLNK:
			target, err := p.readLink(stat)
			if err != nil {
				return err
			}
			names = append(splitPath(target), names...)
		case len(names) == 0:
			p.stat = &stat
		default:
			dir, err := p.openDir()
			if err != nil {
				return err
			}
			p.close()
			p.parent = dir
		}
	}
	return nil
}

// readLink returns the target of the current entry, and records who controls it.
func (p *resolvedPath) readLink(link unix.Stat_t) (string, error) {
	if len(p.links) == linksMax {
		return "", unix.ELOOP
	}
	var parent unix.Stat_t
	if err := unix.Fstat(int(p.parent.Fd()), &parent); err != nil {
		return "", err
	}
	p.links = append(p.links, followedLink{
		path:       filepath.Join(p.parent.Name(), p.name),
		controller: int(cmp.Or(parent.Uid, link.Uid)),
	})

	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(int(p.parent.Fd()), p.name, target)
	if err != nil {
		return "", err
	}
	return string(target[:n]), nil
}

// openDir opens the current entry, unless it has become a symbolic link.
func (p *resolvedPath) openDir() (*os.File, error) {
	fd, err := unix.Openat(int(p.parent.Fd()), p.name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if p.name == "/" {
		return os.NewFile(uintptr(fd), "/"), nil
	}
	return os.NewFile(uintptr(fd), filepath.Join(p.parent.Name(), p.name)), nil
}

func (p *resolvedPath) close() { p.parent.Close() }

// checkLinks returns an error if anybody but root and the given user has had a say in where the path leads.
func (p *resolvedPath) checkLinks(trusted int) error {
	for _, link := range p.links {
		if link.controller != 0 && link.controller != trusted {
			return fmt.Errorf("root does not follow the symbolic link %s, because the user with the ID %d can change "+
				"it: if you trust it, use the path to which it leads, %s", link.path, link.controller,
				filepath.Join(p.parent.Name(), p.name))
		}
	}
	return nil
}

// CreateDir makes sure that the node's user has a directory at path, whose parent must exist. A directory that belongs
// to root is handed over only if it is empty. CreateDir can be repeated.
func (n *Node) CreateDir(path string) error {
	if n.user == nil {
		return durable.MkdirAll(path)
	}
	p, err := resolvePath(path)
	if err != nil {
		return err
	}
	defer p.close()
	if p.stat != nil && int(p.stat.Uid) == n.user.uid {
		return nil
	}
	if err := p.checkLinks(0); err != nil {
		return err
	}

	err = unix.Mkdirat(int(p.parent.Fd()), p.name, 0o700)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return &fs.PathError{Op: "create", Path: path, Err: err}
	}
	dir, err := p.openDir()
	if err != nil {
		return &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer dir.Close()
	if err := n.user.takeOver(dir); err != nil {
		return err
	}
	return durable.SyncFile(p.parent)
}

// takeOver makes the user the owner of an empty directory of root.
func (u *account) takeOver(dir *os.File) error {
	var stat unix.Stat_t
	if err := unix.Fstat(int(dir.Fd()), &stat); err != nil {
		return err
	}
	if int(stat.Uid) == u.uid { // the file system assigns the owner, as NFS can
		return nil
	}

	names, err := dir.Readdirnames(0)
	if err != nil {
		return err
	}
	if stat.Uid != 0 || len(slices.DeleteFunc(names, diskfs.IsIgnorable)) > 0 {
		return fmt.Errorf("%s is not empty, or belongs to another user than root and %s: choose a new directory",
			dir.Name(), u.name)
	}
	if err := dir.Chmod(0o700); err != nil {
		return err
	}
	return dir.Chown(u.uid, u.groups[0])
}

// IsControlledByRoot reports whether only root can replace the file at path, or redirect the path. The file need not
// exist.
func IsControlledByRoot(path string) bool {
	p, err := resolvePath(path)
	if err != nil {
		return false
	}
	defer p.close()
	if p.checkLinks(0) != nil {
		return false
	}

	for dir := p.parent.Name(); ; dir = filepath.Dir(dir) {
		var stat unix.Stat_t
		if unix.Lstat(dir, &stat) != nil || stat.Uid != 0 {
			return false
		}

		// The sticky bit protects only root's own entries. The file and its temporary copy may be anybody's.
		isProtected := stat.Mode&unix.S_ISVTX != 0 && dir != p.parent.Name()
		if isShared := stat.Mode&0o022 != 0; isShared && !isProtected {
			return false
		}
		if dir == "/" {
			return true
		}
	}
}
