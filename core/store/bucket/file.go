package bucket

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/internal/global"
	"granary/core/store/table/replica"
)

// Size limits of replicated files, in bytes.
const (
	fileNameMax = 1 << 10
	fileMax     = 256 << 10
)

// ReplicatedFile is a small file that is replicated to every node, such as a TLS certificate, its private key, the
// response to a certificate authority's challenge, or a verification report. Its data may be secret.
type ReplicatedFile struct {
	Data     []byte
	Modified time.Time // UTC, with millisecond precision
}

// ErrNoSuchFile means that a replicated file does not exist.
var ErrNoSuchFile = errors.New("no such file")

var kindFile = codec.Register(0x54, 1, "file row")

// fileState is the state of a file after its latest change.
type fileState struct {
	Live     bool   `cbor:"1,keyasint,omitempty"`
	Data     []byte `cbor:"2,keyasint,omitempty"`
	Modified int64  `cbor:"3,keyasint,omitempty"`
}

// fileRow is a row of the file table. Its sort key is the file name.
type fileRow struct {
	State crdt.LWW[fileState] `cbor:"1,keyasint"`
}

// Join implements crdt.Lattice.
func (f fileRow) Join(o fileRow) fileRow { return fileRow{State: f.State.Join(o.State)} }

// MaxStamp implements global.TimestampedRow.
func (f fileRow) MaxStamp() hlc.Stamp { return f.State.Stamp }

// ReadFile returns a replicated file. A miss is confirmed with a quorum. These confirmations are rate limited
// per directory, because unauthenticated clients can trigger them.
func (s *ClusterStore) ReadFile(ctx context.Context, name string) (ReplicatedFile, error) {
	if err := s.tables.AwaitLease(ctx); err != nil {
		return ReplicatedFile{}, fmt.Errorf("file %.80q: %w", name, err)
	}
	row, err := global.ReadLocal(s.global, s.files, name)
	if err == nil && !row.State.Value.Live {
		if err := s.global.AdmitLookupMiss(ctx, "file in "+path.Dir(name), path.Base(name)); err != nil {
			return ReplicatedFile{}, err
		}
		row, err = global.ReadQuorum(ctx, s.global, s.files, "file", name)
	}
	if state := row.State.Value; err == nil && state.Live {
		return ReplicatedFile{Data: state.Data, Modified: time.UnixMilli(state.Modified).UTC()}, nil
	}
	if err == nil {
		err = fmt.Errorf("file %.80q: %w", name, ErrNoSuchFile)
	}
	return ReplicatedFile{}, err
}

// LocalFile returns the data of a file from this node's copy, or nil if the file is not there.
func (s *ClusterStore) LocalFile(name string) ([]byte, error) {
	row, err := global.ReadLocal(s.global, s.files, name)
	return row.State.Value.Data, err
}

// WriteFile creates or replaces a replicated file, or deletes it if data is nil. Concurrent updates are
// resolved by last writer wins. Cost: two round trips.
//
// Errors: *quorum.Error; an error if the name or the data exceeds its size limit.
func (s *ClusterStore) WriteFile(ctx context.Context, name string, data []byte) error {
	if name == "" || len(name) > fileNameMax || len(data) > fileMax {
		return fmt.Errorf("file %.80q of %d bytes: want a name of 1 to %d bytes and at most %d bytes of data",
			name, len(data), fileNameMax, fileMax)
	}
	_, stamp, err := global.ReadForChange(ctx, s.global, s.files, "file", name)
	if err != nil {
		return err
	}
	return global.Write(ctx, s.global, s.files, name, newFileRow(stamp, data))
}

// WriteLocalFile is like WriteFile, but changes only this node's copy, and so works without a quorum. Anti-entropy
// delivers the file to the other nodes. The caller must observe the size limits.
func (s *ClusterStore) WriteLocalFile(ctx context.Context, name string, data []byte) error {
	old, err := global.ReadLocal(s.global, s.files, name)
	if err != nil {
		return err
	}
	stamp, err := s.clock.NowAfter(ctx, old.MaxStamp())
	if err != nil {
		return err
	}
	row, err := s.files.EncodeRow([]byte(name), newFileRow(stamp, data))
	if err != nil {
		return err
	}
	return s.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{row})
}

func newFileRow(stamp hlc.Stamp, data []byte) fileRow {
	row := fileRow{State: crdt.LWW[fileState]{Stamp: stamp}}
	if data != nil {
		row.State.Value = fileState{Live: true, Data: data, Modified: stamp.Time().UnixMilli()}
	}
	return row
}

// ListFiles returns the sorted names of the files in this node's copy that start with prefix.
func (s *ClusterStore) ListFiles(prefix string) (names []string, err error) {
	err = global.ScanLocal(s.global, s.files, prefix, func(name string, row fileRow) {
		if row.State.Value.Live {
			names = append(names, name)
		}
	})
	return names, err
}
