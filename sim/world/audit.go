package world

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	"granary/core/layout"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/check"
	"granary/sim/disk"
)

// replicaAudit compares the records of a cluster with each other and with its layout, which must be settled.
type replicaAudit struct {
	*storageReader
	machines   []*Machine // those that were not destroyed
	layout     *layout.Version
	checked    map[check.BlockRef]bool
	violations []check.Violation
}

func newReplicaAudit(w *World) *replicaAudit {
	machines := slices.DeleteFunc(slices.Clone(w.Machines), func(m *Machine) bool { return m.destroyed })
	return &replicaAudit{
		storageReader: newStorageReader(w.Env),
		machines:      machines,
		layout:        machines[0].Node.Cluster().Layouts().Layout,
		checked:       map[check.BlockRef]bool{},
	}
}

func (a *replicaAudit) report(kind check.ViolationKind, key model.Key, format string, args ...any) {
	if len(a.violations) < violationsMax {
		a.violations = append(a.violations, check.Violation{
			Kind: kind,
			Op:   -1,
			By:   -1,
			Key:  string(key),
			Text: fmt.Sprintf(format, args...),
		})
	}
}

// isReplica reports whether the layout assigns a partition key to a machine.
func (a *replicaAudit) isReplica(m *Machine, pk []byte) bool {
	return slices.Contains(a.layout.QuorumSet(layout.PrefixOf(pk)).Nodes, m.ID)
}

// keyRows holds the listable states in the rows of one key on one replica.
type keyRows struct {
	key             model.Key
	current, newest model.Version // in the object row, and among the version rows; zero if there is none
}

// checkObjects checks the content of each version on a machine, and that each object row is a copy of the newest one.
func (a *replicaAudit) checkObjects(m *Machine) {
	keys := map[string]*keyRows{} // by partition key and object key
	visit := func(pk []byte, key model.Key, v model.Version) *keyRows {
		a.checkContent(m, pk, key, v)
		id := string(pk) + string(key)
		if keys[id] == nil {
			keys[id] = &keyRows{key: key}
		}
		return keys[id]
	}
	a.objects.Objects.Each(m.KV.Reader(), func(at replica.Address, o model.ObjectRow) bool {
		if v := o.Winner; v.IsListable() && a.isReplica(m, at.PK) {
			rows := visit(at.PK, model.Key(at.Sort), v)
			if rows.current = v; v.Versioning == bucket.Unversioned { // it needs no version row
				rows.newest = v
			}
		}
		return true
	})
	a.objects.Versions.Each(m.KV.Reader(), func(at replica.Address, o model.ObjectRow) bool {
		if v := o.Winner; v.IsListable() && a.isReplica(m, at.PK) {
			if rows := visit(at.PK, model.ObjectKeyOf(at.Sort), v); v.NewerThan(rows.newest) {
				rows.newest = v
			}
		}
		return true
	})

	for _, id := range slices.Sorted(maps.Keys(keys)) {
		rows := keys[id]
		current, newest := visibleState(rows.current), visibleState(rows.newest)
		if !reflect.DeepEqual(current, newest) {
			a.report(check.Contradictory, rows.key, "on %s, the object row has %+v, but the newest version is %+v",
				m.Name, current, newest)
		}
	}
}

// versionState holds the fields of a version that determine the response to a read.
type versionState struct {
	ID              model.VersionID
	VersionID, ETag string
	Exists          bool
	Size            int64
	Parts           []model.Part
	Headers         []model.Header // including the tags
	Class           string
	Lock            model.LockState
}

func visibleState(v model.Version) versionState {
	return versionState{
		ID:        v.ID,
		VersionID: v.RowVersionID(),
		ETag:      v.ETag.String(),
		Exists:    v.Exists(),
		Size:      v.Size,
		Parts:     v.Parts,
		Headers:   v.Headers,
		Class:     v.Class,
		Lock:      v.Lock,
	}
}

// checkParts checks the content of each part of the open uploads on a machine.
func (a *replicaAudit) checkParts(m *Machine) {
	store := m.KV.Reader()
	a.objects.Uploads.Each(store, func(at replica.Address, u model.UploadRow) bool {
		if u.Part == nil || !a.isReplica(m, at.PK) {
			return true
		}
		upload, found, _ := a.objects.Uploads.Get(replica.NewReader(store, at.PK), model.UploadSortKeyOfPart(at.Sort))
		if found && upload.IsOpen() {
			_, owner := model.ParsePartSortKey(at.Sort)
			a.checkContent(m, at.PK, model.ObjectKeyOf(at.Sort), model.Version{
				ID:        model.VersionID(owner),
				State:     model.StateComplete,
				Size:      u.Part.Size,
				BlockSize: u.Part.BlockSize,
				ETag:      u.Part.ETag,
			})
		}
		return true
	})
}

// checkContent checks that a machine has the content rows of a version, and that their blocks are fully replicated.
func (a *replicaAudit) checkContent(m *Machine, pk []byte, key model.Key, v model.Version) {
	rows := replica.NewReader(m.KV.Reader(), pk)
	blocks, complete := a.listBlocks(key, v, func(sort []byte) []model.ContentRow {
		if c, found, err := a.objects.Contents.Get(rows, sort); found && err == nil {
			return []model.ContentRow{c}
		}
		return nil
	})
	if !complete {
		a.report(check.Incomplete, key, "%s lacks the inline payload or the block list for ETag %q", m.Name, v.ETag)
	}

	for _, b := range blocks {
		if a.checked[b] {
			continue
		}
		a.checked[b] = true
		for _, holder := range a.machines {
			if a.isReplica(holder, b.Hash[:]) {
				a.checkBlock(holder, b, model.BucketOf(pk), key)
			}
		}
	}
}

// checkBlock checks that a replica of a block has a reference from the given key, and the file that it requires.
func (a *replicaAudit) checkBlock(m *Machine, b check.BlockRef, id bucket.BucketID, key model.Key) {
	records, _ := a.refs.Read(m.KV.Reader(), b.Hash)
	i := slices.IndexFunc(records.Live, func(ref block.Ref) bool { return ref.Owner == b.Owner })
	if i < 0 {
		a.report(check.Incomplete, key, "%s lacks the reference of owner %x to block %v", m.Name, b.Owner, b.Hash)
		return
	}

	// The orphan scan looks for the owner under the key that the reference names, and frees the block if it fails.
	ref := records.Live[i]
	if ref.Bucket != id || ref.Key != string(key) {
		a.report(check.Contradictory, key, "on %s, the reference of owner %x to block %v names key %q in bucket %x",
			m.Name, b.Owner, b.Hash, ref.Key, ref.Bucket)
	}

	var wanted local.Holding
	code := a.layout.QuorumSet(layout.PrefixOf(b.Hash[:])).Code
	if position, ok := code.Position(m.ID); ok && ref.Coded {
		wanted = local.Holding{Data: code.Data, Position: position}
	}
	hasFile := slices.ContainsFunc(m.onlineDisks(), func(d *disk.Image) bool {
		holding, intact := a.intactFile(b.Hash, readFile(d, b.Hash))
		return intact && holding.Covers(wanted)
	})
	if hasRecord := records.Present && records.Holding.Covers(wanted); !hasFile || !hasRecord {
		a.report(check.Incomplete, key, "%s lacks %v of block %v (intact file: %v, presence record: %v)", m.Name,
			wanted, b.Hash, hasFile, hasRecord)
	}
}

// checkHeldVersions checks that a machine knows the bucket of each held version, and has its row if it is a replica.
func (a *replicaAudit) checkHeldVersions(m *Machine, held []HeldVersion) {
	store := m.KV.Reader()
	for _, h := range held {
		pk := a.partitionKeyOf(store, h.Bucket)
		switch {
		case pk == nil:
			a.report(check.Incomplete, model.Key(h.Key), "%s lacks the bucket of %v", m.Name, h)
		case a.isReplica(m, pk) && len(a.findVersion(replica.NewReader(store, pk), h)) == 0:
			a.report(check.Incomplete, model.Key(h.Key), "%s has no row of %v", m.Name, h)
		}
	}
}

// checkNoProposals checks that a machine has no accepted proposal, which would be a second state of its row.
func (a *replicaAudit) checkNoProposals(m *Machine) error {
	return m.Node.Tables().Store.Registry().EachPending(m.KV.Reader(), rowkey.RangeOfPrefixes(0, 0xffff),
		func(row replica.RowQuery, acceptor replica.Acceptor) bool {
			if acceptor.Accepted != nil && a.isReplica(m, row.PK) {
				a.report(check.Contradictory, "", "%s has an undecided proposal for row %q of table %d", m.Name,
					row.Sort, row.Table)
			}
			return true
		})
}
