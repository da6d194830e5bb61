//go:build linux

package damage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"granary/bench/cluster"
	"granary/core/store/block"
)

// orphanContent is the stored form of orphanHash, a block that belongs to no object. Two scrubs remove it.
var (
	orphanContent = append(bytes.Repeat([]byte("orphan"), 1000), 0)
	orphanHash    = block.HashOf(orphanContent[:len(orphanContent)-1])
)

func needsRecords(v *victim) string {
	if records, _ := cluster.ScanPack(v.path); len(records) < 3 {
		return "only a pack has records"
	}
	return ""
}

// needsPackOrIndex accepts the folder of the packs too.
func needsPackOrIndex(v *victim) string {
	isAffected := func(disk string) bool { return v.path == disk+"/packs" || filepath.Dir(v.path) == disk+"/packs" }
	if !slices.ContainsFunc(v.disks, isAffected) {
		return "this is tested only for packs and their index"
	}
	return needsContent(v)
}

func needsMountedIndex(v *victim) string {
	if !v.isMountPoint() || !exists(filepath.Join(v.path, "packs", "INDEX")) {
		return "this is a state of a file system with packs, and is tested at the mount point"
	}
	return ""
}

// changeMiddleRecord returns a damage that edits a record which has intact ones before and after it.
func changeMiddleRecord(edit func(record []byte)) func(*victim) error {
	return func(v *victim) error {
		records, err := cluster.ScanPack(v.path)
		if err != nil {
			return err
		}
		middle := records[len(records)/2]
		raw, err := readStored(middle)
		if err != nil {
			return err
		}
		edit(raw)
		return writeAt(v.path, middle.Start, raw)
	}
}

func zeroHeader(record []byte) { clear(record[:cluster.RecordHeaderSize]) }

// garbleHeader adds 64 KiB to the length, so that a reader who trusted it would skip the next record.
func garbleHeader(record []byte) { record[37] ^= 1 }

func zeroPage(record []byte) { clear(record[2*cluster.PackPageSize:][:cluster.PackPageSize]) }

// readStored returns the bytes of a block file, or those of a whole record.
func readStored(b cluster.StoredBlock) ([]byte, error) {
	data, err := os.ReadFile(b.Path)
	size := int64(len(data))
	return data[min(b.Start, size):min(b.End, size)], err
}

func appendRecord(path string, h block.Hash, content []byte) error {
	end := sizeOf(path)
	return writeAt(path, end, cluster.EncodeRecord(path, end, h, content))
}

// fillHole leaves a pack as a copy without holes does, if a record was replaced after the index had been copied. The
// index then lists a record in whose place the pack has zeros.
func fillHole(v *victim) error {
	records, err := cluster.ScanPack(v.path)
	if err != nil {
		return err
	}
	old := records[len(records)/2]
	raw, err := readStored(old)
	if err != nil {
		return err
	}
	return errors.Join(appendRecord(v.path, old.Hash, raw[cluster.RecordHeaderSize:][:old.Size]),
		writeAt(v.path, old.Start, make([]byte, len(raw))))
}

// linkPack gives a pack a record that the node will want to erase, and a second name, as a backup with cp -al does.
func linkPack(v *victim) (err error) {
	v.link = filepath.Join(filepath.Dir(filepath.Dir(v.path)), "backup")
	v.undo = func() error { return os.Remove(v.link) }
	if err := errors.Join(appendRecord(v.path, orphanHash, orphanContent), os.Link(v.path, v.link)); err != nil {
		return err
	}
	v.linkedContent, err = os.ReadFile(v.link)
	return err
}

// withStaleIndex returns a damage that first replaces the index of a disk with an older one, if there was any.
func withStaleIndex(damage func(*victim) error) func(*victim) error {
	return func(v *victim) error {
		const index = "/packs/INDEX"
		old, err := os.ReadFile(v.older + index)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return errors.Join(os.WriteFile(v.path+index, old, 0o600), damage(v))
	}
}

// checkLinkedPacks checks that the nodes warn of the garbage in a linked pack instead of erasing it.
func (t *trial) checkLinkedPacks(ctx context.Context) error {
	if t.cell.Damage != damageLinked {
		return nil
	}
	for i, m := range t.damaged {
		isWarning := func(a advice) bool { return a.machine == m && a.code == "packs-hard-linked" }
		err := t.await(ctx, patience, func() error {
			if slices.ContainsFunc(t.collectAdvice(), isWarning) {
				return nil
			}
			return errors.Join(fmt.Errorf("%s does not warn of the hard link", m.Name), m.scrub(ctx))
		})
		if err != nil {
			t.violate(2, "%v", err)
		}
		if now, err := os.ReadFile(t.victims[i].link); !bytes.Equal(now, t.victims[i].linkedContent) {
			t.violate(4, "%s has changed a pack that has another link (%v)", m.Name, err)
		}
	}
	return nil
}

// checkDeferredErasure checks that the garbage in a pack is erased once the other link is gone.
func (t *trial) checkDeferredErasure(ctx context.Context) error {
	if t.cell.Damage != damageLinked || len(t.Violations) > 0 {
		return nil
	}
	isOrphan := func(b cluster.StoredBlock) bool { return b.Hash == orphanHash }
	err := t.await(ctx, patience, func() error {
		for _, v := range t.victims {
			records, err := cluster.ScanPack(v.path)
			if err != nil || slices.ContainsFunc(records, isOrphan) {
				return errors.Join(err, fmt.Errorf("%s has not erased a removed block", v.machine.Name))
			}
		}
		return nil
	})
	if err != nil {
		t.violate(3, "the link is gone, but %v", err)
	}
	return nil
}

// storedBytes holds the bytes of block files and records.
type storedBytes map[cluster.StoredBlock][]byte

// readStoredBlocks returns all blocks of the machines that are to be damaged.
func (t *trial) readStoredBlocks() (storedBytes, error) {
	all := storedBytes{}
	for _, v := range t.victims {
		for _, disk := range v.disks {
			blocks, err := cluster.LocateBlocks(disk)
			if err != nil {
				return nil, err
			}
			for _, b := range blocks {
				if all[b], err = readStored(b); err != nil {
					return nil, err
				}
			}
		}
	}
	return all, nil
}

// listUntouched returns the acknowledged objects that have no block, or one that is still as it was.
func (before storedBytes) listUntouched() objects {
	isIntact := map[block.Hash]bool{}
	for b, raw := range before {
		now, _ := readStored(b) // the file may be gone
		isIntact[b.Hash] = isIntact[b.Hash] || bytes.Equal(now, raw)
	}

	untouched := objects{}
	for name, c := range acknowledged.current() {
		intact, hasBlock := isIntact[block.HashOf(c.Bytes())]
		if intact || !hasBlock {
			untouched[name] = c
		}
	}
	return untouched
}
