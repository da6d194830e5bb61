package diskfs

import (
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"granary/core/rt"
	"granary/core/store/block"
)

// Kinds of errors of Open, for errors.Is, beside those of block.Disk.
var (
	ErrWrongDisk = errors.New("not the expected disk")
	ErrForeign   = errors.New("folder holds other files")
	ErrInUse     = errors.New("disk in use by another process")
)

// ID names a disk. The zero ID names none.
type ID [16]byte

// String returns the id in hexadecimal.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// ParseID reads what String wrote.
func ParseID(s string) (id ID, err error) {
	if raw, err := hex.DecodeString(s); err == nil && len(raw) == len(id) {
		return ID(raw), nil
	}
	return id, fmt.Errorf("disk id %q: want %d hexadecimal characters", s, 2*len(id))
}

const (
	markerName = "DISK"
	markerHead = "granary disk 1\n"
	// markerProof begins the second line of an encrypted disk.
	markerProof = "encrypted "
	lockName    = "LOCK"
)

// Open locks the disk in opts.Root, and creates it if opts allow that. It removes the remains of unfinished
// Writes, and makes everything it shows durable. Cost: 256 syncs of mostly clean folders, tens of
// milliseconds.
//
// Errors: ErrWrongDisk, ErrForeign, ErrInUse, ErrDiskFull, ErrDisk. The first two leave the folder untouched.
func Open(env rt.Env, opts Options) (*Disk, error) {
	if opts.Root == "" {
		return nil, errors.New("open disk: no folder given")
	}
	d := &Disk{env: env, opts: opts}
	d.writes, d.reads = make(chan struct{}, WritesMax), make(chan struct{}, ReadsMax)
	opened := false
	defer func() {
		if !opened { // also when a task ends inside
			_ = closeFile(d.lock)
		}
	}()
	if err := d.open(); err != nil {
		return nil, fmt.Errorf("open disk %s: %w", opts.Root, err)
	}
	opened = true
	return d, nil
}

func (d *Disk) open() error {
	d.key = d.opts.Encryption.For("blocks")
	m, err := readMarker(d.opts.Root)
	switch {
	case err != nil:
		return err
	case m.id != ID{}:
		if err := d.expect(m); err != nil {
			return err
		}
	case d.opts.ID != ID{}:
		return fmt.Errorf("%w: no file %s, want disk %s: is it mounted?", ErrWrongDisk, markerName, d.opts.ID)
	case d.opts.ReadOnly:
		return fmt.Errorf("%w: no file %s in it", ErrWrongDisk, markerName)
	default:
		if err := d.claimable(); err != nil {
			return err
		}
	}
	if err := d.takeLock(); err != nil {
		return err
	}
	if m, err = readMarker(d.opts.Root); err != nil { // again, under the lock
		return err
	}
	d.id = m.id
	if d.opts.ReadOnly {
		return d.expect(m)
	}
	if err := d.prepareFolders(); err != nil {
		return kind(err)
	}
	if d.id == (ID{}) {
		return d.writeMarker()
	}
	return d.expect(m)
}

func (d *Disk) expect(m marker) error {
	if d.opts.ID != (ID{}) && d.opts.ID != m.id {
		return fmt.Errorf("%w: found disk %s, want %s: are two disks mixed up?", ErrWrongDisk, m.id,
			d.opts.ID)
	}
	if d.key == nil && m.proof == nil {
		return nil
	}
	if m.proof == nil {
		return fmt.Errorf("%w: its blocks are not encrypted, those of this node are: empty it", ErrWrongDisk)
	}
	if d.key == nil {
		return fmt.Errorf("%w: it is encrypted, and this node is not: empty it, or put back its data folder",
			ErrWrongDisk)
	}
	if id, err := d.key.Decrypt(nil, m.proof, nil); err != nil || string(id) != string(m.id[:]) {
		return fmt.Errorf("%w: it is encrypted with the key of another data folder: put that back, or empty "+
			"the disk", ErrWrongDisk)
	}
	return nil
}

// marker is the content of the marker file: the disk's id and, for an encrypted disk, the id encrypted.
type marker struct {
	id    ID
	proof []byte
}

// Identify returns the id of the disk in a folder, zero if there is none. It touches nothing.
//
// Errors: ErrWrongDisk if the marker is damaged, ErrDisk.
func Identify(root string) (ID, error) {
	m, err := readMarker(root)
	return m.id, err
}

// readMarker returns the marker of the disk in root, zero if there is none.
func readMarker(root string) (marker, error) {
	raw, err := os.ReadFile(filepath.Join(root, markerName))
	if errors.Is(err, os.ErrNotExist) {
		return marker{}, nil
	}
	if err != nil {
		return marker{}, kind(err)
	}
	return parseMarker(string(raw))
}

func (m marker) text() string {
	text := markerHead + m.id.String() + "\n"
	if m.proof != nil {
		text += markerProof + hex.EncodeToString(m.proof) + "\n"
	}
	return text
}

func parseMarker(text string) (m marker, err error) {
	rest, _ := strings.CutPrefix(text, markerHead)
	line, rest, _ := strings.Cut(rest, "\n")
	if m.id, err = ParseID(line); err == nil && rest != "" {
		m.proof, err = hex.DecodeString(strings.TrimSuffix(strings.TrimPrefix(rest, markerProof), "\n"))
	}
	if err != nil || m.id == (ID{}) || m.text() != text {
		return marker{}, fmt.Errorf("%w: %s damaged or of another version: %.60q", ErrWrongDisk, markerName,
			text)
	}
	return m, nil
}

// claimable refuses a folder without a marker, unless it holds only the remains of an interrupted Open.
func (d *Disk) claimable() error {
	ours := map[string]bool{"blocks": true, "tmp": true, lockName: true, "lost+found": true}
	entries, err := os.ReadDir(d.opts.Root)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return kind(err)
	}
	for _, e := range entries {
		if !ours[e.Name()] {
			return fmt.Errorf("%w: %q, no file %s: choose an empty folder", ErrForeign, e.Name(), markerName)
		}
	}
	inside, err := filepath.Glob(filepath.Join(d.opts.Root, "blocks", "*", "*"))
	if err == nil && len(inside) > 0 {
		err = fmt.Errorf("%w: blocks, %s among them, without a file %s: restore that file", ErrForeign,
			filepath.Base(inside[0]), markerName)
	}
	return err
}

// makeRoot makes the folder, and those above it, each durable in its parent.
func (d *Disk) makeRoot() error {
	root := filepath.Clean(d.opts.Root)
	var parents []string
	for path := root; ; path = filepath.Dir(path) {
		if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) || path == filepath.Dir(path) {
			break
		}
		parents = append(parents, filepath.Dir(path))
	}
	if err := os.MkdirAll(root, 0o700); err != nil {
		return err
	}
	return d.syncAll(parents)
}

// syncParent makes the folder durable in its parent, in case an earlier Open created it and was interrupted.
// If the parent cannot be read, another user created it, and the folder too.
func (d *Disk) syncParent() error {
	err := d.syncAll([]string{filepath.Dir(filepath.Clean(d.opts.Root))})
	if errors.Is(err, os.ErrPermission) {
		return nil
	}
	return err
}

// takeLock creates the folder, and holds its lock file until Close or the end of the process.
func (d *Disk) takeLock() error {
	if !d.opts.ReadOnly {
		if err := d.makeRoot(); err != nil {
			return kind(err)
		}
	}
	f, err := os.OpenFile(filepath.Join(d.opts.Root, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return kind(err)
	}
	d.lock = f
	switch err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return ErrInUse
	case err != nil:
		return kind(fmt.Errorf("lock %s: %w", f.Name(), err))
	}
	return nil
}

// prepareFolders creates missing folders, empties tmp, and makes every name durable.
func (d *Disk) prepareFolders() error {
	root := d.opts.Root
	paths := []string{filepath.Join(root, "tmp"), filepath.Join(root, "blocks")}
	for first := range folders {
		paths = append(paths, d.folder(block.Hash{byte(first)}))
	}
	for _, path := range paths {
		if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
	}
	left, err := os.ReadDir(paths[0])
	if err != nil {
		return err
	}
	for _, e := range left {
		if err := os.Remove(filepath.Join(paths[0], e.Name())); err != nil {
			return err
		}
	}
	return d.syncAll(append(paths, root))
}

// syncAll syncs folders, several at a time: the kernel then commits them together.
func (d *Disk) syncAll(paths []string) error {
	if d.opts.NoSync {
		return nil
	}
	var wg sync.WaitGroup
	errs := make([]error, len(paths))
	places := make(chan struct{}, WritesMax)
	for i, path := range paths {
		places <- struct{}{}
		wg.Go(func() {
			defer func() { <-places }()
			errs[i] = syncFolder(path)
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// writeMarker writes the marker file, the last step of creating a disk.
func (d *Disk) writeMarker() error {
	if err := d.syncParent(); err != nil {
		return kind(err)
	}
	m := marker{id: ID(d.env.Secret(len(ID{})))}
	if d.key != nil {
		m.proof = d.key.Encrypt(nil, m.id[:], nil)
	}
	temp := filepath.Join(d.opts.Root, "tmp", markerName)
	if err := d.fill(temp, strings.NewReader(m.text())); err != nil {
		return err
	}
	if err := renameFile(temp, filepath.Join(d.opts.Root, markerName)); err != nil {
		return kind(err)
	}
	if err := d.syncAll([]string{d.opts.Root}); err != nil {
		return kind(err)
	}
	d.id = m.id
	d.env.Info("new disk", "root", d.opts.Root, "disk", m.id.String())
	return nil
}
