package world

import (
	"maps"
	"slices"

	"granary/core/layout"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/table/rowkey"
	"granary/sim/check"
	"granary/sim/disk"
)

// BlockWatcher checks the redundancy of each block whenever any machine changes its file, its presence record or
// one of its references. It reads the disks and stores directly, including those of machines that are down.
//
// A reference counts as acknowledged from the moment at which any node has committed an object or a part that
// needs it, which is no later than the response to the client. It counts as live until any node has committed
// its tombstone.
type BlockWatcher struct {
	// Violations holds the results of check.BlockRedundant and check.FilesMatchRecords so far.
	Violations []check.Violation

	w        *World
	reader   *local.RecordReader
	blocks   map[block.Hash]*watchedBlock
	layouts  []*layout.Version // every version seen so far, in order
	damaging map[*Machine]int  // number of active destructive faults
	scanDue  map[*Machine]bool // the machine has committed rows that scanObjects has not seen
}

// watchedBlock is the history of one block.
type watchedBlock struct {
	blockFiles
	acknowledged, coded, deleted map[block.Owner]bool
	damaged                      map[*Machine]bool // a destructive fault hit the machine while the block existed
	reported                     bool
}

// WatchBlocks starts a BlockWatcher. It must be called before the first block is written.
func (w *World) WatchBlocks() *BlockWatcher {
	w.watcher = &BlockWatcher{
		w:        w,
		reader:   local.NewRecordReader(),
		blocks:   map[block.Hash]*watchedBlock{},
		damaging: map[*Machine]int{},
		scanDue:  map[*Machine]bool{},
	}
	return w.watcher
}

// track returns the history of a block, and starts one if the block is new.
func (b *BlockWatcher) track(h block.Hash) *watchedBlock {
	if known := b.blocks[h]; known != nil {
		return known
	}
	added := &watchedBlock{
		blockFiles:   blockFiles{hash: h},
		acknowledged: map[block.Owner]bool{},
		coded:        map[block.Owner]bool{},
		deleted:      map[block.Owner]bool{},
		damaged:      map[*Machine]bool{},
	}
	for _, m := range b.w.Machines {
		added.damaged[m] = b.damaging[m] > 0
	}
	b.blocks[h] = added
	return added
}

// beginDamage records that a destructive fault has begun on m. It may affect every block that exists before
// endDamage is called. Like the other event handlers, it does nothing if b is nil.
func (b *BlockWatcher) beginDamage(m *Machine) {
	if b == nil {
		return
	}
	b.damaging[m]++
	for _, watched := range b.blocks { //det:ok the order has no effect
		watched.damaged[m] = true
	}
}

func (b *BlockWatcher) endDamage(m *Machine) {
	if b != nil {
		b.damaging[m]--
	}
}

// ForgetDamage makes the watcher expect full redundancy again. It may be called once CheckPlacement has shown that all
// earlier damage is repaired.
func (b *BlockWatcher) ForgetDamage() {
	clear(b.damaging)
	for _, watched := range b.blocks { //det:ok the order has no effect
		clear(watched.damaged)
	}
}

func (b *BlockWatcher) onFileChange(h block.Hash) {
	if b != nil {
		b.checkBlock(h)
	}
}

// onCommit is called in a task of m for each key of a commit, once the whole commit is durable.
func (b *BlockWatcher) onCommit(m *Machine, key []byte) {
	if b == nil {
		return
	}
	if h, ok := b.reader.BlockOfKey(key); ok {
		b.checkBlock(h)
	} else if key[0] >= rowkey.First && !b.scanDue[m] {
		b.scanDue[m] = true
		b.w.Sched.After(0, func() { b.scanObjects(m) })
	}
}

// scanObjects marks the references that m's objects and parts need as acknowledged.
func (b *BlockWatcher) scanObjects(m *Machine) {
	if b.scanDue[m] = false; m.Down() {
		return
	}
	found, err := m.Node.Objects().Inventory()
	if err != nil {
		return // a corrupt row; the other replicas have the same objects
	}
	var changed []block.Hash
	for owner, hashes := range found.Needs { //det:ok sorted below
		for _, h := range hashes {
			if watched := b.track(h); !watched.acknowledged[owner] {
				watched.acknowledged[owner] = true
				changed = append(changed, h)
			}
		}
	}
	slices.SortFunc(changed, block.Hash.Compare)
	for _, h := range changed {
		b.checkBlock(h)
	}
}

func (b *BlockWatcher) checkBlock(h block.Hash) {
	watched, state := b.track(h), b.readState(h, (*Machine).Disks)
	found := check.FilesMatchRecords(state)
	needed, standard := false, false
	for owner := range watched.acknowledged { //det:ok the order has no effect
		if !watched.deleted[owner] {
			needed, standard = true, standard || !watched.coded[owner]
		}
	}
	if domains := b.failureDomains(h); needed {
		found = append(found, check.BlockRedundant(state, domains, standard)...)
	}
	if len(found) > 0 && !watched.reported && len(b.Violations) < violationsMax {
		watched.reported = true
		found[0].Text = "at " + b.w.Sched.Now().String() + ", " + found[0].Text
		b.Violations = append(b.Violations, found[0])
	}
}

// readState returns what every machine holds of a block, and adds their references to its history.
func (b *BlockWatcher) readState(h block.Hash, disksOf func(*Machine) []*disk.Image) check.BlockState {
	watched, state := b.track(h), check.BlockState{Hash: h}
	for i, files := range watched.inspectFiles(b.w.Machines, disksOf) {
		m := b.w.Machines[i]
		records, err := b.reader.Read(m.KV.Reader(), h)
		n := check.BlockOnNode{
			Node:       m.Name,
			Referenced: len(records.Live) > 0,
			Recorded:   records.Present,
			Record:     records.Holding,
			Files:      files,
			Damaged:    watched.damaged[m] || err != nil,
		}
		for _, ref := range records.Live {
			n.Standard = n.Standard || !ref.Coded
			watched.coded[ref.Owner] = watched.coded[ref.Owner] || ref.Coded
		}
		for _, owner := range records.Deleted {
			watched.deleted[owner] = true
		}
		state.Nodes = append(state.Nodes, n)
	}
	return state
}

// failureDomains returns the zones if every layout so far has promised that the block survives the loss of
// any zone, and otherwise the single nodes. It does not use the layout's own notion of a failure domain.
func (b *BlockWatcher) failureDomains(h block.Hash) (domains [][]string) {
	b.recordLayouts()
	byZone := !slices.ContainsFunc(b.layouts, func(v *layout.Version) bool {
		spare := min(v.Params.WriteQuorum()-1, v.Params.Replicas-max(v.Params.Data, 1))
		perZone := map[layout.ZoneName]int{}
		for _, id := range v.Replicas(v.PartitionOf(layout.PrefixOf(h[:]))) {
			role, _ := v.Role(id)
			if perZone[role.Zone]++; perZone[role.Zone] > spare {
				return true
			}
		}
		return false
	})
	index := map[string]int{}
	for _, m := range b.w.Machines {
		if _, seen := index[m.Zone]; !seen || !byZone {
			index[m.Zone], domains = len(domains), append(domains, nil)
		}
		domains[index[m.Zone]] = append(domains[index[m.Zone]], m.Name)
	}
	return domains
}

// recordLayouts adds the newest layout of any running machine to b.layouts.
func (b *BlockWatcher) recordLayouts() {
	for _, m := range b.w.Machines {
		if m.Down() {
			continue
		}
		v := m.Node.Cluster().Layouts().Layout
		if v != nil && (len(b.layouts) == 0 || v.Number > b.layouts[len(b.layouts)-1].Number) {
			b.layouts = append(b.layouts, v)
		}
	}
}

// CheckPlacement applies check.BlockPlaced to every block that has ever existed, with the newest layout. It
// also returns the number of blocks that are stored as fragments.
func (b *BlockWatcher) CheckPlacement() (all []check.Violation, coded int) {
	b.recordLayouts()
	v := b.layouts[len(b.layouts)-1]
	for _, h := range slices.SortedFunc(maps.Keys(b.blocks), block.Hash.Compare) {
		state, set := b.readState(h, (*Machine).onlineDisks), v.QuorumSet(layout.PrefixOf(h[:]))
		worthCoding := b.blocks[h].isWorthCoding(set.Code.Data, b.w.opts.CodedSizeMin)
		assigned := map[string]local.Holding{}
		for _, m := range b.w.Machines {
			if position, ok := set.Code.Position(m.ID); ok && worthCoding {
				assigned[m.Name] = local.Holding{Data: set.Code.Data, Position: position}
			} else if slices.Contains(set.Nodes, m.ID) {
				assigned[m.Name] = local.Holding{}
			}
		}
		all = append(all, check.BlockPlaced(state, assigned)...)
		if slices.ContainsFunc(state.Nodes, func(n check.BlockOnNode) bool { return n.Record.Data > 0 }) {
			coded++
		}
	}
	return all[:min(len(all), violationsMax)], coded
}
