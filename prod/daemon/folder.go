package daemon

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"granary/prod/config"
	"granary/prod/durable"
	"granary/prod/encryption"
	"granary/prod/point"
)

// Kinds of errors of a data folder, for errors.Is.
var (
	ErrInUse   = errors.New("data folder in use")
	ErrFormat  = errors.New("data folder of another format")
	ErrForeign = errors.New("not a data folder")
	ErrKind    = errors.New("data folder of another kind")
	ErrOwner   = errors.New("data folder of another user")
)

// The kinds of data folders.
const (
	kindNode = "node" // a member of a cluster, or about to be
	kindDev  = "dev"  // made by --dev
)

// Names in a data folder.
const (
	formatName   = "FORMAT"
	versionName  = "VERSION" // of the program that ran last
	lockName     = "LOCK"
	keyName      = "node.key"
	metadataName = "metadata.db"
	diskName     = "DISK"
	blocksName   = "blocks"
	devName      = "dev.json"
	socketName   = "admin.sock"
	configName   = "granary.toml"
	// snapshotsName is a folder.
	snapshotsName = "snapshots"
)

// The number of the format changes when programs cannot read each other's folders any more. Since format 2,
// payloads and block lists are stored under the key of their object. Since format 3, references to blocks say
// when they were deleted. Since format 4, both kinds of content have one table, and keys have a shard number.
// Since format 5, tombstones have an index. Since format 6, garbage is collected by that. Since format 7,
// nodes sign what others keep of their stores. Since format 8, the metadata store has a log. Since format 9,
// its values carry a checksum of their key, and its digests count the bytes of rows.
const (
	formatHead    = "granary data folder\n"
	formatVersion = "format 9\n"
)

// lastReader names the last commit that reads folders of an older format.
var lastReader = map[string]string{"format 3": "c0d6b13", "format 4": "825af84",
	"format 5": "93526c4", "format 6": "92c75b4", "format 7": "1859bc2", "format 8": "16453e77"}

// folder is a data folder that this process holds.
type folder struct {
	path string
	lock *os.File
	key  *encryption.Key // of the data in it; nil: it is not encrypted
}

// openFolder locks a data folder of that kind. It creates one in an absent or empty folder.
//
// Errors: ErrInUse, ErrFormat, ErrForeign, ErrKind, ErrOwner; of the file system.
func openFolder(path, kind string) (*folder, error) {
	f, err := takeFolder(path, kind)
	if err != nil {
		return nil, fmt.Errorf("open data folder %s: %w", path, err)
	}
	return f, nil
}

func takeFolder(path, kind string) (*folder, error) {
	have, err := readFormat(path)
	if err != nil {
		return nil, err
	}
	if have == "" {
		if err := claimable(path); err != nil {
			return nil, err
		}
	}
	if err := makeFolder(path); err != nil {
		return nil, err
	}
	f := &folder{path: path}
	if err := f.takeLock(); err != nil {
		return nil, err
	}
	if have, err = readFormat(path); err == nil && have == "" { // again, under the lock
		have, err = kind, f.writeFormat(kind)
	}
	if err == nil {
		err = checkKind(have, kind)
	}
	if err != nil {
		f.lock.Close()
		return nil, err
	}
	return f, nil
}

func (f *folder) writeFormat(kind string) error {
	return writeDurable(f.file(formatName), formatHead+formatVersion+"kind "+kind+"\n")
}

// holdFolder locks an existing data folder of any kind, and changes nothing else.
//
// Errors: ErrForeign if it is none; ErrInUse, ErrFormat, ErrKey, ErrOwner; of the file system.
func holdFolder(c config.Config) (*folder, error) {
	path := c.Data.Folder
	kind, err := readFormat(path)
	if err == nil && kind == "" {
		err = fmt.Errorf("%w: it has no file %s", ErrForeign, formatName)
	}
	f := &folder{path: path}
	if err == nil {
		err = checkOwner(path)
	}
	if err == nil {
		err = f.takeLock()
	}
	if err != nil {
		return nil, fmt.Errorf("open data folder %s: %w", path, err)
	}
	if err := f.readKey(c.Encryption); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

func checkKind(have, want string) error {
	switch {
	case have == want:
		return nil
	case have == kindDev:
		return fmt.Errorf("%w: it holds a --dev store; start it with granary server --dev, make it the "+
			"first node of a cluster with granary init, or choose another folder with --data", ErrKind)
	}
	return fmt.Errorf("%w: it belongs to a node of a cluster; start it without --dev, or choose another "+
		"folder with --data",
		ErrKind)
}

// readFormat returns the kind of a data folder, empty if there is no FORMAT file.
func readFormat(path string) (kind string, err error) {
	raw, err := os.ReadFile(filepath.Join(path, formatName))
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	rest, ok := strings.CutPrefix(string(raw), formatHead)
	if !ok {
		return "", fmt.Errorf("%w: the file %s is not of granary: %.60q", ErrFormat, formatName, raw)
	}
	if rest, ok = strings.CutPrefix(rest, formatVersion); !ok {
		line, _, _ := strings.Cut(rest, "\n")
		reader := "the version of granary that wrote it"
		if commit := lastReader[line]; commit != "" {
			reader = "granary of commit " + commit + ", the last one that reads it"
		}
		return "", fmt.Errorf("%w: %.40q, this program knows %q: use %s", ErrFormat, line,
			strings.TrimSpace(formatVersion), reader)
	}
	switch rest {
	case "kind " + kindNode + "\n":
		return kindNode, nil
	case "kind " + kindDev + "\n":
		return kindDev, nil
	}
	return "", fmt.Errorf("%w: damaged: %.60q", ErrFormat, raw)
}

// claimable refuses a folder without FORMAT that holds other files than a start creates before it.
func claimable(path string) error {
	entries, err := os.ReadDir(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		switch e.Name() {
		case lockName, configName, formatName + ".tmp", "lost+found":
		case keyName, dataKeyName: // of a node that lost its disk, and keeps its identity
		default:
			return fmt.Errorf("%w: it holds %q and no file %s: choose an empty folder", ErrForeign, e.Name(),
				formatName)
		}
	}
	return nil
}

// makeFolder creates the folder if it is missing, and makes it private.
func makeFolder(path string) error {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	if err := checkOwner(path); err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return fmt.Errorf("%w: it is a file", ErrForeign)
	}
	if info.Mode().Perm()&0o077 != 0 {
		if err := os.Chmod(path, 0o700); err != nil {
			return fmt.Errorf("others may read it, and that cannot be changed: %w", err)
		}
	}
	err = durable.SyncFolder(filepath.Dir(filepath.Clean(path)))
	if errors.Is(err, os.ErrPermission) {
		return nil // the parent belongs to another user
	}
	return err
}

// takeLock holds the lock file until the folder is closed or the process ends.
func (f *folder) takeLock() error {
	file, err := os.OpenFile(filepath.Join(f.path, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		f.lock = file
		file.Truncate(0)
		fmt.Fprintf(file, "%d\n", os.Getpid())
		return nil
	}
	holder, _ := io.ReadAll(io.LimitReader(file, 20))
	file.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return fmt.Errorf("%w by process %s: stop it first, or talk to it with granary status", ErrInUse,
			strings.TrimSpace(string(holder)))
	}
	return fmt.Errorf("lock %s: %w", file.Name(), err)
}

// checkOwner refuses to write as root into the folder of another user, who could not read the files later.
func checkOwner(path string) error {
	info, err := os.Stat(path)
	if err != nil || os.Geteuid() != 0 {
		return err
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 {
		return nil
	}
	name := strconv.Itoa(int(owner.Uid))
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	return fmt.Errorf("%w: it belongs to %s, and this is root: start the node as a service (systemctl start "+
		"granary), or run this command as that user (sudo -u %s)", ErrOwner, name, name)
}

func (f *folder) file(name string) string { return filepath.Join(f.path, name) }

func (f *folder) close() error { return f.lock.Close() }

// writeDurable makes a private file with this content.
func writeDurable(path, content string) error {
	return durable.Write(path, []byte(content),
		func(step string) error { return point.Pass("daemon/file-" + step) })
}
