//go:build linux

package damage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"granary/bench/cluster"
)

// victim is the file or folder that a cell damages on one node.
type victim struct {
	path    string
	older   string   // the same path in an older image of the machine
	mounts  []string // the mount points of the machine
	disks   []string // its block directories
	machine *machine // nil while the matrix is planned

	// undo removes the cause of a lossless damage, as an operator would.
	undo func() error
	// foreign lists the files that another program has added.
	foreign []string
	// link is another hard link to the victim, whose content must remain linkedContent.
	link          string
	linkedContent []byte
}

func (v *victim) isMountPoint() bool { return slices.Contains(v.mounts, v.path) }

// damageKind is a way to damage a file or folder of a node.
type damageKind struct {
	name string
	// lossless is set if the damage leaves all bytes as they were.
	lossless bool
	// live is set if the damage strikes while the node runs.
	live bool
	// obstacle returns the reason why the damage is physically impossible, or "". Nil means that it is always
	// possible.
	obstacle func(*victim) string
	apply    func(*victim) error
}

// The kinds of damage that the rules treat specially.
const (
	damageMissing   = "missing"
	damageOlder     = "older"
	damageReadOnly  = "read-only"
	damageFull      = "full"
	damageNoInodes  = "no-inodes"
	damageLate      = "late"
	damageForeign   = "foreign"
	damageUnmounted = "live-unmounted"
	damageAdded     = "added-disk"
	damageDrained   = "drained"

	damageLinked        = "hard-linked"
	damageNoHoles       = "without-holes"
	damageFullStale     = "full-old-index"
	damageReadOnlyStale = "read-only-old-index"
)

var damageKinds = []damageKind{
	{
		name:  damageMissing,
		apply: func(v *victim) error { return errors.Join(v.detachMounts(), os.RemoveAll(v.path)) },
	},
	{name: "empty", obstacle: needsContent, apply: makeEmpty},
	{name: "truncated", obstacle: needsBytes, apply: truncate},
	{name: "flipped-bit", obstacle: needsBytes, apply: flipBit},
	{name: "flipped-digest", obstacle: needsPages, apply: flipDigestBit},
	{name: "hidden-rows", obstacle: needsPages, apply: hideRows},
	{name: "emptied-leaf", obstacle: needsPages, apply: emptyLeaf},
	{name: damageOlder, obstacle: needsOlderCopy, apply: restoreOlderCopy},
	{name: "unreadable", lossless: true, apply: func(v *victim) error { return v.changeMode(0) }},
	{name: damageReadOnly, lossless: true, apply: makeReadOnly},
	{name: damageFull, lossless: true, obstacle: needsFileSystem, apply: fillBytes},
	{name: damageNoInodes, lossless: true, obstacle: needsFileSystem, apply: fillInodes},
	{name: damageLate, lossless: true, obstacle: needsFileSystem, apply: delayMount},
	{name: damageForeign, lossless: true, apply: addForeignFiles},
	{name: "live-zeroed", live: true, obstacle: needsFileInUse, apply: zeroBytes},
	{name: damageUnmounted, lossless: true, live: true, obstacle: needsFileSystem, apply: delayMount},
	{name: damageAdded, lossless: true, obstacle: needsBlockDisk, apply: addDisk},
	{name: damageDrained, lossless: true, obstacle: needsBlockDisk, apply: drainDisk},
	{name: "unlisted", lossless: true, obstacle: needsBlockDisk, apply: omitDisk},
	{name: "new-block-dir", lossless: true, obstacle: needsBlockDisk, apply: redirectBlockDir},

	{name: "zeroed-header", obstacle: needsRecords, apply: changeMiddleRecord(zeroHeader)},
	{name: "garbled-header", obstacle: needsRecords, apply: changeMiddleRecord(garbleHeader)},
	{name: "zeroed-page", obstacle: needsRecords, apply: changeMiddleRecord(zeroPage)},
	{name: damageLinked, lossless: true, obstacle: needsRecords, apply: linkPack},
	{name: damageNoHoles, lossless: true, obstacle: needsRecords, apply: fillHole},
	{name: damageFullStale, lossless: true, obstacle: needsMountedIndex, apply: withStaleIndex(fillBytes)},
	{name: damageReadOnlyStale, lossless: true, obstacle: needsMountedIndex, apply: withStaleIndex(makeReadOnly)},
	{name: "live-zeroed-header", live: true, obstacle: needsRecords, apply: changeMiddleRecord(zeroHeader)},
	{name: "live-truncated", live: true, obstacle: needsRecords, apply: truncate},
	{
		name:     "live-missing",
		live:     true,
		obstacle: needsPackOrIndex,
		apply:    func(v *victim) error { return os.RemoveAll(v.path) },
	},
}

func findDamageKind(name string) damageKind {
	return damageKinds[slices.IndexFunc(damageKinds, func(k damageKind) bool { return k.name == name })]
}

// chooseVictim returns the first of some paths in a machine's directory that can be damaged, or else the
// obstacle.
func (k damageKind) chooseVictim(machine, older string, s settings, paths []string) (v *victim, obstacle string) {
	obstacle = "the node has no such file"
	for _, path := range paths {
		v = &victim{
			path:   filepath.Join(machine, path),
			older:  filepath.Join(older, path),
			mounts: mountPoints(machine, s),
			disks:  blockDisks(machine, s),
		}
		if len(v.disks) == 0 {
			v.disks = []string{filepath.Join(machine, "data", "blocks")}
		}
		switch {
		case path == "." && k.name != damageOlder:
			return nil, "a machine is not a file; it can only be restored from an older image"
		case k.obstacle == nil:
			return v, ""
		}
		if obstacle = k.obstacle(v); obstacle == "" {
			return v, ""
		}
	}
	return nil, obstacle
}

func needsContent(v *victim) string {
	if sizeOf(v.path) == 0 {
		return "it has no content"
	}
	return ""
}

func needsBytes(v *victim) string {
	if isDir(v.path) {
		return "a folder has no bytes"
	}
	return needsContent(v)
}

func needsPages(v *victim) string {
	if data, _ := os.ReadFile(v.path); len(findLeafPages(data)) == 0 {
		return "only a metadata store has digests and page headers"
	}
	return ""
}

func needsFileSystem(v *victim) string {
	if !v.isMountPoint() {
		return "this is a state of a whole file system, and is tested at the mount point"
	}
	return ""
}

func needsOlderCopy(v *victim) string {
	// One of two disks can get its first pack after the image by chance, on one node but not on the others.
	if filepath.Base(v.path) == "DISK" && slices.Contains(v.disks, filepath.Dir(v.path)) {
		return "it changes only when the disk gets its first pack"
	}
	if !exists(v.older) || haveSameContent(v.path, v.older) {
		return "it has not changed since it was created"
	}
	return ""
}

func haveSameContent(a, b string) bool {
	if !isDir(a) {
		x, _ := os.ReadFile(a) // a socket has no content
		y, _ := os.ReadFile(b)
		return bytes.Equal(x, y)
	}
	entries, _ := os.ReadDir(a)
	return sizeOf(a) == sizeOf(b) && !slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		other := filepath.Join(b, e.Name())
		return !exists(other) || !haveSameContent(filepath.Join(a, e.Name()), other)
	})
}

// detachMounts unmounts the file systems at and below the victim.
func (v *victim) detachMounts() (err error) {
	for _, path := range slices.Backward(v.mounts) {
		if strings.HasPrefix(path+"/", v.path+"/") {
			err = errors.Join(err, unix.Unmount(path, 0))
		}
	}
	return err
}

// replaceMounts replaces the file systems at and below the victim with empty ones.
func (v *victim) replaceMounts() error {
	err := v.detachMounts()
	for _, path := range v.mounts {
		if strings.HasPrefix(path+"/", v.path+"/") {
			err = errors.Join(err, mountDisk(path))
		}
	}
	return err
}

func makeEmpty(v *victim) error {
	switch {
	case v.isMountPoint():
		return errors.Join(v.detachMounts(), mountDisk(v.path))
	case isDir(v.path):
		return clearDir(v.path)
	}
	return os.Truncate(v.path, 0)
}

func restoreOlderCopy(v *victim) (err error) {
	if slices.ContainsFunc(v.mounts, func(path string) bool { return strings.HasPrefix(path+"/", v.path+"/") }) {
		err = v.replaceMounts()
	} else if isDir(v.path) {
		err = clearDir(v.path)
	}
	return errors.Join(err, (&treeCopier{allocate: true}).copyTree(v.path, v.older))
}

// usedLength returns the length of a file without the zeros of its preallocated end.
func usedLength(data []byte) int {
	if n := len(bytes.TrimRight(data, "\x00")); n > 0 {
		return n
	}
	return len(data)
}

func truncate(v *victim) error {
	data, err := os.ReadFile(v.path)
	return errors.Join(err, os.Truncate(v.path, int64(usedLength(data)/2)))
}

// flipBit changes one bit in the middle of a file's data. In a metadata store, it chooses an object's row, and in a
// pack the content of a record.
func flipBit(v *victim) error {
	data, err := os.ReadFile(v.path)
	if err != nil {
		return err
	}
	offset := usedLength(data) / 2
	if leaves := findLeafPages(data); len(leaves) > 0 {
		rows := chooseLeaf(leaves).objectRows
		offset = rows[len(rows)-1]
	}
	if records, _ := cluster.ScanPack(v.path); len(records) > 0 {
		middle := records[len(records)/2]
		offset = int(middle.Offset + middle.Size/2)
	}
	if filepath.Ext(v.path) == ".toml" { // another valid value could not be told from an operator's change
		offset = bytes.LastIndexByte(data, '=')
	}
	return writeByte(v.path, offset, data[offset]^1)
}

// flipDigestBit changes one bit in a digest of rows, which has no checksum of its own.
func flipDigestBit(v *victim) error {
	data, err := os.ReadFile(v.path)
	for _, leaf := range slices.Backward(findLeafPages(data)) {
		if len(leaf.digests) > 0 {
			return writeByte(v.path, leaf.digests[0], data[leaf.digests[0]]^1)
		}
	}
	return errors.Join(err, errors.New("the store has no digest"))
}

// hideRows clears the highest bit in the element count of a leaf page. The page stays valid, and lacks its
// last rows.
func hideRows(v *victim) error {
	data, err := os.ReadFile(v.path)
	if err != nil {
		return err
	}
	offset, bit := chooseLeaf(findLeafPages(data)).offset+pageCountOffset, byte(0x80)
	for bit > data[offset] {
		bit >>= 1
	}
	return writeByte(v.path, offset, data[offset]^bit)
}

// emptyLeaf sets the element count of a leaf page to zero, as hideRows does if that count is a power of two.
func emptyLeaf(v *victim) error {
	data, err := os.ReadFile(v.path)
	if err != nil {
		return err
	}
	return writeByte(v.path, chooseLeaf(findLeafPages(data)).offset+pageCountOffset, 0)
}

func writeByte(path string, offset int, value byte) error {
	return writeAt(path, int64(offset), []byte{value})
}

// writeAt changes a file in place, so that its other hard links change too, as they do on a failing disk, and so that a
// process that has it open sees the change.
func writeAt(path string, offset int64, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, offset)
	return errors.Join(err, f.Close())
}

// changeMode keeps only some of the owner's permissions.
func (v *victim) changeMode(keep os.FileMode) error {
	mode := os.FileMode(0o600)
	if isDir(v.path) {
		mode = 0o700
	}
	v.undo = func() error {
		if err := os.Chmod(v.path, mode); !errors.Is(err, os.ErrNotExist) { // the node may have deleted it
			return err
		}
		return nil
	}
	return os.Chmod(v.path, mode&keep)
}

func makeReadOnly(v *victim) error {
	if !v.isMountPoint() {
		return v.changeMode(0o500)
	}
	v.undo = func() error { return remountDisk(v.path, 0, "") }
	return remountDisk(v.path, unix.MS_RDONLY, "")
}

// fillBytes gives all free space to a file without a name.
func fillBytes(v *victim) error {
	filler, err := os.OpenFile(v.path, os.O_WRONLY|unix.O_TMPFILE, 0o600)
	if err != nil {
		return err
	}
	v.undo = filler.Close
	var stat unix.Statfs_t
	if err := unix.Statfs(v.path, &stat); err != nil {
		return err
	}
	return unix.Fallocate(int(filler.Fd()), 0, 0, int64(stat.Bavail)*int64(stat.Bsize))
}

func fillInodes(v *victim) error {
	v.undo = func() error { return remountDisk(v.path, 0, diskOptions) }
	var stat unix.Statfs_t
	if err := unix.Statfs(v.path, &stat); err != nil {
		return err
	}
	return remountDisk(v.path, 0, fmt.Sprint("nr_inodes=", stat.Files-stat.Ffree))
}

// delayMount moves a file system away, which leaves its bare mount point.
func delayMount(v *victim) error {
	root := filepath.Dir(filepath.Dir(v.mounts[0]))
	aside, err := os.MkdirTemp(root, "unmounted")
	if err != nil {
		return err
	}
	v.undo = func() error { return unix.Mount(aside, v.path, "", unix.MS_MOVE, "") }
	return unix.Mount(v.path, aside, "", unix.MS_MOVE, "")
}

const foreignContent = "This file belongs to another program.\n"

// addForeignFiles leaves what an editor would leave beside a file, or a file manager and a NAS in a folder.
func addForeignFiles(v *victim) (err error) {
	v.foreign = []string{v.path + ".bak", v.path + ".old/notes"}
	if isDir(v.path) {
		v.foreign = []string{v.path + "/.DS_Store", v.path + "/@eaDir/index"}
	}
	for _, path := range v.foreign {
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700),
			os.WriteFile(path, []byte(foreignContent), 0o600))
	}
	return err
}
