package object

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// One replica has a newer write and another is silent, which may have completed a quorum that a reader has seen. Each
// kind of write succeeds nevertheless. At the previous feature level, a monotonic one cannot.
func TestEveryWriteKeepsItsLevel(t *testing.T) {
	for _, tc := range []struct {
		level           table.Consistency
		atPreviousLevel bool
		want            error
	}{
		{level: table.Monotonic},
		{level: table.ReadAfterWrite},
		{level: table.Monotonic, atPreviousLevel: true, want: quorum.ErrUnknown},
		{level: table.ReadAfterWrite, atPreviousLevel: true},
	} {
		c := newTestCluster(t, 1, 0)
		c.atPreviousLevel = tc.atPreviousLevel
		a, u := c.nodes[0], c.upload("multipart")
		parts := u.parts([]byte("part"))
		a.writes("source", "content")
		c.Run(time.Second)
		c.isolate(c.nodes[2])

		for _, k := range []Key{"inline", "blocks", "copy", "multipart", "deletion"} {
			c.nodes[1].merge(k, model.Version{
				ID:    VersionID{9},
				Stamp: a.now().Add(5 * time.Second),
				State: model.StateMarker,
			}, nil)
			err := a.do(func(ctx context.Context, s *Store) (err error) {
				switch s = s.atLevel(tc.level); k {
				case "inline":
					_, err = put(ctx, s, k, content(1, 1))
				case "blocks":
					_, err = put(ctx, s, k, content(1, InlineMax+1))
				case "copy":
					_, err = copyWhole(ctx, s, k, "source")
				case "multipart":
					_, err = u.complete(ctx, s, parts...)
				case "deletion":
					err = deleteObject(ctx, s, k)
				}
				return err
			})
			if !errors.Is(err, tc.want) {
				t.Errorf("%+v, %s: got %v", tc, k, err)
			}
		}
	}
}

func copyWhole(ctx context.Context, s *Store, to, from Key) (Info, error) {
	source := CopySource{Bucket: testBucket, Key: from, Check: func(Info) error { return nil }}
	return s.Copier().Copy(ctx, plainBucket, to, source, nil, WriteOptions{})
}

func TestOfflineReadsAreOnlyEventual(t *testing.T) {
	newTestCluster(t, 2, 0).nodes[0].must(func(ctx context.Context, s *Store) error {
		s = s.WithOptions(table.ReadOptions{Consistency: table.ReadAfterWrite, Offline: true})
		_, headErr := s.Head(ctx, testBucket, "k", "")
		_, listErr := s.Lister().List(ctx, testBucket, ListQuery{Max: 1})
		if !errors.Is(headErr, table.ErrOffline) || !errors.Is(listErr, table.ErrOffline) {
			t.Errorf("got %v and %v, want %v", headErr, listErr, table.ErrOffline)
		}
		return nil
	})
}

// An explicit date reaches the object on every path, never appears as a header, and is not inherited by a copy.
func TestExplicitDate(t *testing.T) {
	const date = 1_000_000
	c := newTestCluster(t, 3, 0)
	a, u := c.nodes[0], &uploadTest{c: c, k: "multipart"}
	a.must(func(ctx context.Context, s *Store) (err error) {
		u.id, err = s.Uploads().CreateUpload(ctx, testBucket, u.k, nil, "", "", nil, UploadOptions{Modified: date})
		return err
	})
	parts := u.parts([]byte("part"))
	a.must(func(ctx context.Context, s *Store) error {
		var errs [4]error
		_, errs[0] = u.complete(ctx, s, parts...)
		_, errs[1] = putWith(ctx, s, plainBucket, "inline", content(1, 1), WriteOptions{Modified: date})
		_, errs[2] = putWith(ctx, s, plainBucket, "blocks", content(1, InlineMax+1), WriteOptions{Modified: date})
		_, errs[3] = copyWhole(ctx, s, "copy", u.k)
		for _, k := range []Key{u.k, "inline", "blocks", "copy"} {
			info, err := s.Head(ctx, testBucket, k, "")
			if err != nil || (info.ExplicitDate == date) == (k == "copy") ||
				len(info.Headers) > 0 {
				t.Errorf("%s: %+v, %v", k, info, err)
			}
		}
		return errors.Join(errs[:]...)
	})
}
