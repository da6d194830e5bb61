package pack

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// Open loads the index, and scans the packs whose state it does not describe exactly. It erases nothing. Unless
// opts.ReadOnly is set, every visible record is durable afterwards.
//
// Cost: reading the index, of 56 to 112 bytes per record, and a stat of each pack. Without an index, a seek per record.
func Open(dir durable.Dir, opts Options) (*Store, error) {
	s := newStore(opts)
	packs, err := listPacks(dir, opts.Dir)
	if err != nil {
		return s, err
	}
	if len(packs) == 0 {
		return s, nil
	}
	for _, p := range packs {
		s.catalog.addPack(p)
		s.appender.lastNumber = p.number
	}
	s.index.loadTable(dir)
	if !opts.ReadOnly {
		// The remains of an interrupted rewrite could occupy the space without which no other rewrite begins.
		_ = dir.Remove(s.index.tempPath())
	}

	var changed []*pack
	for _, p := range packs {
		stat, err := dir.Stat(p.path)
		if err == nil {
			s.opts.OnProgress()
		}
		p.inode = uint64(stat.Ino)
		p.size = stat.Size
		p.isChanged = false
		matchesIndex := err == nil && p.stamp == computeStamp(stat, p.digest)
		mustRevealRemoved := opts.IncludeRemoved && p.garbage > 0
		if !matchesIndex || mustRevealRemoved {
			changed = append(changed, p)
		}
	}
	if len(changed) > 1 && s.catalog.table.len == 0 {
		s.opts.Warn("the index of the packs is missing, and rebuilding it may take long", "at", opts.Dir,
			"packs", len(changed))
	}
	return s, s.scanner.reconcilePacks(dir, changed)
}

func (o Options) withDefaults() Options {
	o.SizeMax = min(cmp.Or(o.SizeMax, defaultSizeMax), defaultSizeMax)
	o.keyMask = cmp.Or(o.keyMask, 1<<keyRandomBits-1)
	o.walkPageMax = cmp.Or(o.walkPageMax, walkPageMax)
	o.phaseTimeMax = cmp.Or(o.phaseTimeMax, phaseTimeMax)
	o.unsyncedPacksMax = cmp.Or(o.unsyncedPacksMax, unsyncedPacksMax)
	o.rewriteStepSize = cmp.Or(o.rewriteStepSize, rewriteStepSize)
	o.rewriteAtCloseMax = cmp.Or(o.rewriteAtCloseMax, rewriteAtCloseMax)
	if o.newScanReader == nil {
		o.newScanReader = func(f *os.File) io.ReaderAt { return f }
	}
	if o.IsHeld == nil {
		o.IsHeld = func() bool { return false }
	}
	if o.HasRoom == nil {
		o.HasRoom = func(int64) bool { return true }
	}
	if o.RunSync == nil {
		o.RunSync = func(sync func() error) error { return sync() }
	}
	if o.OnDamage == nil {
		o.OnDamage = func(block.Hash) {}
	}
	if o.OnProgress == nil {
		o.OnProgress = func() {}
	}
	if o.Always == nil {
		o.Always = func(cond bool, _ string) bool { return cond }
	}
	if o.Warn == nil {
		o.Warn = func(string, ...any) {}
	}
	return o
}

// listPacks returns the packs in a directory, oldest first. A missing directory has none.
func listPacks(dir durable.Dir, path string) (packs []*pack, err error) {
	names, err := dir.ListNames(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for _, name := range names {
		if number, ok := parseName(name); ok {
			packs = append(packs, newPack(path, name, number))
		}
	}
	slices.SortFunc(packs, func(a, b *pack) int { return cmp.Compare(a.rank(), b.rank()) })
	return packs, nil
}

// rank orders packs by age, and is the same in every process. Numbers repeat only if two copies of a disk were merged.
func (p *pack) rank() uint64 { return p.number<<24 | p.id>>40 }
