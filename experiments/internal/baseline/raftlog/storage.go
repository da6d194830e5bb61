package raftlog

import (
	"encoding/binary"
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"granary/core/lib/kv"
	"granary/sim/testbed"
)

// Keys in a member's kv.Store.
const (
	hardStateKey = "state"
	entryPrefix  = "entry/" // followed by the index, big endian
)

func entryKey(index uint64) []byte { return binary.BigEndian.AppendUint64([]byte(entryPrefix), index) }

// saveReady stores the term, the vote and the new entries, which replace all entries from their first index on.
func saveReady(tx kv.Writer, r *raft.Ready) (err error) {
	save := func(key []byte, m proto.Message) {
		data, failed := proto.Marshal(m)
		tx.Put(key, data)
		err = errors.Join(err, failed)
	}
	if r.HardState != nil && !raft.IsEmptyHardState(r.HardState) {
		save([]byte(hardStateKey), r.HardState)
	}
	if len(r.Entries) > 0 {
		kv.DeleteRange(tx, entryKey(r.Entries[0].GetIndex()), kv.PrefixEnd([]byte(entryPrefix)))
	}
	for _, e := range r.Entries {
		save(entryKey(e.GetIndex()), e)
	}
	return err
}

// loadLog returns the log that the node has stored, and whether the node has never stored any. Every log starts
// from a snapshot in which all members are voters.
func loadLog(n *testbed.Node) (log *raft.MemoryStorage, fresh bool, err error) {
	state := &raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1)), Vote: new(uint64(0))}
	var entries []*raftpb.Entry
	err = n.KV.View(func(tx kv.Reader) (err error) {
		data := tx.Get([]byte(hardStateKey))
		if fresh = data == nil; fresh {
			return nil
		}
		tx.Ascend(entryKey(0), kv.PrefixEnd([]byte(entryPrefix)), func(_, data []byte) bool {
			entries = append(entries, new(raftpb.Entry))
			err = proto.Unmarshal(data, entries[len(entries)-1])
			return err == nil
		})
		return errors.Join(err, proto.Unmarshal(data, state))
	})
	if err != nil {
		return nil, false, err
	}
	members := &raftpb.ConfState{}
	for i := range n.Members {
		members.Voters = append(members.Voters, uint64(i+1))
	}
	first := &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		ConfState: members,
		Index:     new(uint64(1)),
		Term:      new(uint64(1)),
	}}
	log = raft.NewMemoryStorage()
	return log, fresh, errors.Join(log.ApplySnapshot(first), log.Append(entries), log.SetHardState(state))
}
