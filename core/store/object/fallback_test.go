package object

import (
	"bytes"
	"context"
	"errors"
	"testing"
)

// Each write takes the first free key that is not reserved, whether its content is inline or in blocks, and replaces
// no object.
func TestPutAtFreeKey(t *testing.T) {
	c := newTestCluster(t, 4, 4*kib)
	for _, tt := range []struct {
		size int
		keys []Key
	}{
		{size: 100, keys: []Key{"inline-c", "inline-a", "inline-b"}},
		{size: 50 * kib, keys: []Key{"blocks-c", "blocks-a", "blocks-b"}},
	} {
		contents := [][]byte{content(1, tt.size), content(2, tt.size), content(3, tt.size)}
		write := func(data []byte) (info Info, err error) {
			err = c.nodes[0].do(func(ctx context.Context, s *Store) (err error) {
				unread := bytes.NewReader(data)
				body := etagBody{unread, tagOf(data)}
				opts := WriteOptions{IsReserved: func(k Key) bool {
					if unread.Len() > 0 {
						t.Errorf("key %q was checked before the end of the body", k)
					}
					return k == "reserved"
				}}
				keys := tt.keys
				if !bytes.Equal(data, contents[1]) { // that write starts at a key that has an object
					keys = append([]Key{"reserved"}, keys...)
				}
				info, err = s.PutAtFreeKey(ctx, plainBucket, keys, nil, -1, body, opts)
				return err
			})
			return info, err
		}

		for i, want := range tt.keys {
			if info, err := write(contents[i]); err != nil || info.Key != want {
				t.Errorf("write %d: key %q, error %v; want key %q", i, info.Key, err, want)
			}
		}
		if _, err := write(content(4, tt.size)); !errors.Is(err, ErrPrecondition) {
			t.Errorf("with all keys taken: %v, want %v", err, ErrPrecondition)
		}
		for i, k := range tt.keys {
			c.nodes[1].expectContent(k, contents[i])
		}
	}
	c.checkBuffersReleased()
}
