package bucket

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// Limits of the files that every node has, in bytes.
const (
	fileNameMax = 1 << 10
	fileMax     = 256 << 10
)

// File is a small file that every node has: a certificate of the endpoints, its key, or the proof to the
// certificate authority that a name is ours; or the report of a verification. Its data may be secret.
type File struct {
	Data     []byte
	Modified time.Time // UTC, ms
}

// ErrNoSuchFile means that no file has the name.
var ErrNoSuchFile = errors.New("no such file")

var kindFile = codec.Register(0x54, 1, "file row")

// fileState is the state of a file after its latest change.
type fileState struct {
	Live     bool   `cbor:"1,keyasint,omitempty"`
	Data     []byte `cbor:"2,keyasint,omitempty"`
	Modified int64  `cbor:"3,keyasint,omitempty"`
}

// fileRow is stored under the file's name.
type fileRow struct {
	State crdt.LWW[fileState] `cbor:"1,keyasint"`
}

// Join implements crdt.Lattice.
func (f fileRow) Join(o fileRow) fileRow { return fileRow{State: f.State.Join(o.State)} }

func (f fileRow) stamp() hlc.Stamp { return f.State.Stamp }

// ReadFile returns a file. A quorum confirms that a file does not exist; the rate limiter bounds that
// for each folder, since unknown clients may have caused the request.
func (s *Store) ReadFile(ctx context.Context, name string) (File, error) {
	if err := s.tables.Fresh(ctx); err != nil {
		return File{}, fmt.Errorf("file %.80q: %w", name, err)
	}
	row, err := local(s, s.rows.files, name)
	if err == nil && !row.State.Value.Live {
		if err := s.limitConfirmation(ctx, "file in "+path.Dir(name), path.Base(name)); err != nil {
			return File{}, err
		}
		row, err = readQuorum(ctx, s, s.rows.files, "file", name)
	}
	if state := row.State.Value; err == nil && state.Live {
		return File{Data: state.Data, Modified: time.UnixMilli(state.Modified).UTC()}, nil
	}
	if err == nil {
		err = fmt.Errorf("file %.80q: %w", name, ErrNoSuchFile)
	}
	return File{}, err
}

// LocalFile returns the data of a file as this node knows it, nil if it knows none.
func (s *Store) LocalFile(name string) ([]byte, error) {
	row, err := local(s, s.rows.files, name)
	return row.State.Value.Data, err
}

// WriteFile replaces a file; nil data deletes it. Of two concurrent changes one wins. Rounds: 2.
//
// Errors: *quorum.Error; ones for names and data beyond the limits.
func (s *Store) WriteFile(ctx context.Context, name string, data []byte) error {
	if name == "" || len(name) > fileNameMax || len(data) > fileMax {
		return fmt.Errorf("file %.80q of %d bytes: want a name of 1 to %d bytes and at most %d bytes of data",
			name, len(data), fileNameMax, fileMax)
	}
	_, stamp, err := readForChange(ctx, s, s.rows.files, "file", name)
	if err != nil {
		return err
	}
	row := fileRow{State: crdt.LWW[fileState]{Stamp: stamp}}
	if data != nil {
		row.State.Value = fileState{Live: true, Data: data, Modified: ms(stamp)}
	}
	return write(ctx, s, s.rows.files, name, row)
}

// Files returns the names of the files that this node knows whose names begin with prefix, in order.
func (s *Store) Files(prefix string) (names []string, err error) {
	err = s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		return s.rows.files.Scan(r, []byte(prefix), nil, func(name []byte, row fileRow) bool {
			if !strings.HasPrefix(string(name), prefix) {
				return false
			}
			if row.State.Value.Live {
				names = append(names, string(name))
			}
			return true
		})
	})
	return names, err
}
