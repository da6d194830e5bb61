package diskfs

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"granary/core/store/block"
	"granary/core/store/block/local"
)

var _ local.BatchWriter = (*Disk)(nil)

// Write implements block.Disk. It fails if the block would use the disk's reserve, or if an earlier sync has failed.
func (d *Disk) Write(ctx context.Context, h block.Hash, data []byte) error {
	return d.writeInSlot(ctx, []local.File{{Hash: h, Data: data}})[0]
}

// WriteAll implements local.BatchWriter. Blocks share a sync if they go to a pack. Block files need one each, so they
// are written concurrently.
func (d *Disk) WriteAll(ctx context.Context, files []local.File) []error {
	if !d.writesPacks() {
		return local.WriteEach(ctx, d.env, d, files)
	}
	return d.writeInSlot(ctx, files)
}

// writeInSlot writes blocks as one operation of the disk, and accounts for the result of each.
func (d *Disk) writeInSlot(ctx context.Context, files []local.File) (errs []error) {
	if err := d.acquireSlot(ctx, d.writes); err != nil {
		for _, f := range files {
			errs = append(errs, fmt.Errorf("write block %s: %w", f.Hash, err))
		}
		return errs
	}
	defer func() { <-d.writes }()

	errs = d.writeBlocks(files)
	for i, f := range files {
		if errs[i] != nil {
			d.quota.NoteError(errs[i])
			errs[i] = fmt.Errorf("write block %s: %w", f.Hash, d.explainIOError(errs[i]))
			continue
		}
		d.written.Add(int64(len(f.Data)))
		d.env.Count("disk_bytes_total", float64(len(f.Data)), "operation", "write")
	}
	return errs
}

func (d *Disk) writeBlocks(files []local.File) []error {
	if err := cmp.Or(d.failure.Get(), d.readOnly.Get()); err != nil {
		return slices.Repeat([]error{err}, len(files))
	}
	dir, err := d.openRoot()
	if err != nil {
		return slices.Repeat([]error{err}, len(files))
	}
	defer dir.Close()

	errs := make([]error, len(files))
	var records []local.File
	var recordIndexes []int
	var recordBytes int64 // the space that the records will take, which the file system does not report yet
	for i, f := range files {
		size := len(f.Data)
		if size > FileMax {
			errs[i] = fmt.Errorf("%w: a block of %d bytes exceeds the maximum of %d", block.ErrDisk, size, FileMax)
			continue
		}
		if d.hasHeldRecordOf(dir, f.Hash, f.Data) {
			continue
		}

		switch err := d.checkFreeSpace(recordBytes + int64(size)); {
		case err != nil && !d.replacesLargerBlock(dir, f.Hash, size):
			errs[i] = err
		case d.belongsInPack(f.Hash):
			records = append(records, f)
			recordIndexes = append(recordIndexes, i)
			recordBytes += int64(size)
		default:
			errs[i] = d.writeBlockFile(dir, f.Hash, f.Data)
		}
	}

	if len(records) > 0 {
		for i, err := range d.writeRecords(dir, records) {
			errs[recordIndexes[i]] = err
		}
	}
	return errs
}
