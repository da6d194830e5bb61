package world

import (
	"bytes"
	"fmt"
	"slices"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
	"granary/sim/check"
	"granary/sim/disk"
)

// violationsMax bounds the violations that a watcher or a check of the stores reports, since one defect affects many
// versions and blocks.
const violationsMax = 10

// DestructionWatcher checks, whenever a node replaces or drops a record or a block file, that each held version which
// was recoverable just before is still recoverable.
//
// A version is recoverable if its bucket's row, one of its own rows, its content rows, and a copy or enough fragments
// of each block are intact somewhere. They may be on different machines, including those that are down or that the
// layout no longer uses, and on offline disks. The rows of an accepted Paxos proposal count too.
//
// The watcher keeps no history, and compares the states before and after each change. It therefore never reports what
// a fault destroys. But it does report a node that drops the last copy after a fault has destroyed the others, so a
// caller whose faults exceed the redundancy must stop holding the affected versions.
type DestructionWatcher struct {
	// Violations holds the first violations, all of the kind check.Destroyed.
	Violations []check.Violation
	// CopiesMin, if positive, is the number of machines that must still have a block of a held version when another
	// has removed its last file of it. Files on dead and hung disks do not count, so a caller must not let a disk fail
	// between a handover and its removals.
	CopiesMin int

	w       *World
	held    func() []HeldVersion
	storage *storageReader
}

// WatchDestruction starts a DestructionWatcher, which does not affect the schedule. held returns the versions that must
// exist at the time of the call. It is called often, in the tasks of nodes, and must not call the scheduler.
func (w *World) WatchDestruction(held func() []HeldVersion) *DestructionWatcher {
	w.destruction = &DestructionWatcher{w: w, held: held, storage: newStorageReader(w.Env)}
	return w.destruction
}

// isActive reports whether the watcher, which may be nil, records further violations.
func (d *DestructionWatcher) isActive() bool { return d != nil && len(d.Violations) < violationsMax }

// onCommit is called after a commit of m has changed the given keys. before is the previous content of its store.
func (d *DestructionWatcher) onCommit(m *Machine, before kv.Reader, keys [][]byte) {
	if !d.isActive() {
		return
	}
	var filters []func(HeldVersion) bool
	for _, key := range keys {
		if concerns := d.versionsInRecord(before, key); concerns != nil {
			filters = append(filters, concerns)
		}
	}
	if len(filters) == 0 {
		return
	}

	was := d.currentState()
	was.stores[slices.Index(d.w.Machines, m)] = before
	for _, h := range d.held() {
		if slices.ContainsFunc(filters, func(concerns func(HeldVersion) bool) bool { return concerns(h) }) {
			d.checkVersion(h, was, "a commit of "+m.Name)
		}
	}
}

// versionsInRecord returns a filter that accepts at least the versions whose recovery could use a record of a store,
// or nil if there are none.
func (d *DestructionWatcher) versionsInRecord(store kv.Reader, key []byte) func(HeldVersion) bool {
	rowKey, isAcceptor := bytes.CutPrefix(key, []byte(keyspace.RowAcceptor))
	if len(rowKey) == 0 || rowKey[0] != keyspace.Row {
		return nil
	}
	table, at, err := d.storage.registry.ParseKey(rowKey)
	if err != nil || store.Get(key) == nil {
		return nil
	}

	id, _, _ := table.Describe()
	objectKey := string(at.Sort)
	switch id {
	case replica.Bucket:
		return func(h HeldVersion) bool { return h.Bucket == string(at.Sort) }
	case replica.Version, replica.Content:
		objectKey = string(model.ObjectKeyOf(at.Sort))
	case replica.Object:
	default:
		return nil
	}

	// Most changes replace a single version of a key that has many, so it pays to find out which.
	var versions []model.Version
	switch {
	case id == replica.Content:
		return func(h HeldVersion) bool { return h.Key == objectKey }
	case isAcceptor:
		versions = d.storage.versionsInRows(proposedRows(replica.NewReader(store, at.PK), id, at.Sort))
	default:
		versions = d.storage.versionsInRows([]replica.Row{{Table: id, Value: d.storage.unseal(id, store.Get(key))}})
	}
	return func(h HeldVersion) bool { return h.Key == objectKey && slices.ContainsFunc(versions, h.matches) }
}

// onDiscard is called after m has replaced or removed the file of block h on one of its disks.
func (d *DestructionWatcher) onDiscard(m *Machine, image *disk.Image, h block.Hash, old []byte) {
	if !d.isActive() {
		return
	}
	if replacement := image.Peek(h); replacement != nil {
		if _, intact := d.storage.intactFile(h, replacement); !intact {
			return // a fault has misdirected the write
		}
	}

	was := d.currentState()
	was.discarded = discardedFile{disk: image, hash: h, data: old}
	users := map[string]map[model.Key]bool{} // by bucket
	for _, v := range d.held() {
		if users[v.Bucket] == nil {
			users[v.Bucket] = was.keysWithBlock(v.Bucket, h)
		}
		if users[v.Bucket][model.Key(v.Key)] {
			d.checkVersion(v, was, "a change of a block file on "+m.Name)
			d.checkCopiesLeft(m, h, v)
		}
	}
}

// checkCopiesLeft enforces CopiesMin after m has discarded a file of a block that a version needs.
func (d *DestructionWatcher) checkCopiesLeft(m *Machine, h block.Hash, v HeldVersion) {
	copies := 0
	canServe := func(image *disk.Image) bool { return !image.Dead && !image.Hung && image.Peek(h) != nil }
	for _, other := range d.w.Machines {
		if slices.ContainsFunc(other.Disks(), canServe) {
			copies++
		}
	}
	if copies < d.CopiesMin && !m.hasFile(h) && d.isActive() {
		d.Violations = append(d.Violations, check.Violation{
			Kind: check.Destroyed,
			Op:   -1,
			By:   -1,
			Key:  v.Key,
			Text: fmt.Sprintf("at %v, %s removed block %v, which left %d copies", d.w.Sched.Now(), m.Name, h, copies),
		})
	}
}

// checkVersion records a violation if a version was recoverable in the state was, and no longer is.
func (d *DestructionWatcher) checkVersion(h HeldVersion, was storageState, cause string) {
	missing := d.currentState().findMissing(h)
	if missing == "" || was.findMissing(h) != "" || !d.isActive() {
		return
	}
	d.Violations = append(d.Violations, check.Violation{
		Kind: check.Destroyed,
		Op:   -1,
		By:   -1,
		Key:  h.Key,
		Text: fmt.Sprintf("at %v, %s destroyed %v: no machine has %s", d.w.Sched.Now(), cause, h, missing),
	})
}

func (d *DestructionWatcher) currentState() storageState {
	s := storageState{storageReader: d.storage, machines: d.w.Machines}
	for _, m := range d.w.Machines {
		s.stores = append(s.stores, m.KV.Reader())
	}
	return s
}

// storageState is the content of all stores and disks at one moment.
type storageState struct {
	*storageReader
	machines  []*Machine
	stores    []kv.Reader   // by machine
	discarded discardedFile // takes the place of the current file, unless it is zero
}

// discardedFile is the previous content of a block file.
type discardedFile struct {
	disk *disk.Image
	hash block.Hash
	data []byte
}

// partitionKeysOf returns the partition key of each bucket that has the name on some machine.
func (s storageState) partitionKeysOf(name string) (all [][]byte) {
	for _, store := range s.stores {
		pk := s.partitionKeyOf(store, name)
		if pk != nil && !slices.ContainsFunc(all, func(other []byte) bool { return bytes.Equal(other, pk) }) {
			all = append(all, pk)
		}
	}
	return all
}

// findMissing returns "" if a version is recoverable, and otherwise names something that it lacks.
func (s storageState) findMissing(h HeldVersion) (missing string) {
	pks := s.partitionKeysOf(h.Bucket)
	if len(pks) == 0 {
		return "its bucket"
	}
	missing = "its row"
	for _, pk := range pks {
		var stores []*replica.Reader
		var proposed []replica.Row
		for _, store := range s.stores {
			rows := replica.NewReader(store, pk)
			stores = append(stores, rows)
			proposed = append(proposed, proposedRows(rows, replica.Object, []byte(h.Key))...)
			proposed = append(proposed, proposedRows(rows, replica.Version, versionSortKey(h))...)
		}

		isRecoverable := func(v model.Version) bool {
			if !h.matches(v) {
				return false
			}
			missing = s.findMissingContent(model.Key(h.Key), v, stores, proposed)
			return missing == ""
		}
		for _, rows := range stores {
			if slices.ContainsFunc(s.findVersion(rows, h), isRecoverable) {
				return ""
			}
		}
		if slices.ContainsFunc(s.versionsInRows(proposed), isRecoverable) {
			return ""
		}
	}
	return missing
}

// findMissingContent is like findMissing, for a version whose row has been found.
func (s storageState) findMissingContent(key model.Key, v model.Version, stores []*replica.Reader,
	proposed []replica.Row) string {
	blocks, complete := s.listBlocks(key, v, func(sort []byte) (copies []model.ContentRow) {
		for _, rows := range stores {
			if c, found, err := s.objects.Contents.Get(rows, sort); found && err == nil {
				copies = append(copies, c)
			}
		}
		for _, row := range proposed {
			if row.Table != replica.Content || !bytes.Equal(row.Sort, sort) {
				continue
			}
			if c, err := s.objects.Contents.Decode(row.Value); err == nil {
				copies = append(copies, c)
			}
		}
		return copies
	})
	if !complete {
		return "its inline payload or its whole block list"
	}

	for _, b := range blocks {
		if !s.canRestoreBlock(b.Hash) {
			return fmt.Sprintf("a copy of block %v, and too few have a fragment", b.Hash)
		}
	}
	return ""
}

// canRestoreBlock reports whether the disks hold an intact copy of a block, or enough fragments.
func (s storageState) canRestoreBlock(h block.Hash) bool {
	var files []local.Holding
	for _, m := range s.machines {
		for _, d := range m.Disks() {
			data := readFile(d, h)
			if d == s.discarded.disk && h == s.discarded.hash {
				data = s.discarded.data
			}
			holding, intact := s.intactFile(h, data)
			if !intact {
				continue
			}
			if files = append(files, holding); check.CanRestore(files) {
				return true
			}
		}
	}
	return false
}

// keysWithBlock returns the keys of a bucket whose content rows or Paxos proposals name a block. It searches the
// records without decoding them, because a hash cannot occur in them by accident.
func (s storageState) keysWithBlock(name string, h block.Hash) map[model.Key]bool {
	keys := map[model.Key]bool{}
	for _, pk := range s.partitionKeysOf(name) {
		rows := replica.NewReader(nil, pk)
		contents := rows.KeyOf(replica.Content, nil)
		proposals := append([]byte(keyspace.RowAcceptor), rows.KeyOf(replica.Object, nil)...)
		for _, store := range s.stores {
			store.Ascend(contents, kv.PrefixEnd(contents), func(key, stored []byte) bool {
				if bytes.Contains(stored, h[:]) {
					keys[model.ObjectKeyOf(key[len(contents):])] = true
				}
				return true
			})
			store.Ascend(proposals, kv.PrefixEnd(proposals), func(key, stored []byte) bool {
				if bytes.Contains(stored, h[:]) {
					keys[model.Key(key[len(proposals):])] = true
				}
				return true
			})
		}
	}
	return keys
}

// proposedRows returns the rows of the proposal that a replica has accepted for a row. A conditional write may be
// acknowledged before any replica has stored these as rows.
func proposedRows(rows *replica.Reader, id replica.TableID, sort []byte) []replica.Row {
	acceptor, _, err := rows.Acceptor(id, sort)
	if err != nil || acceptor.Accepted == nil {
		return nil
	}
	return acceptor.Accepted.Rows
}

// versionsInRows returns the versions in those of the rows that are object rows or version rows.
func (s *storageReader) versionsInRows(rows []replica.Row) (all []model.Version) {
	for _, row := range rows {
		if row.Table != replica.Object && row.Table != replica.Version {
			continue
		}
		if o, err := s.objects.Objects.Decode(row.Value); err == nil {
			all = append(all, o.Winner)
		}
	}
	return all
}
