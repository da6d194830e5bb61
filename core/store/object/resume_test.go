package object

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"granary/core/store/bucket"
)

// pageAfter lists the versions that follow the markers, as size and whether each is the latest.
func (n *testNode) pageAfter(q VersionsQuery) (all []string) {
	n.c.T.Helper()
	q.Max = PageMax
	n.must(func(ctx context.Context, s *Store) error {
		page, err := s.Lister().ListVersions(ctx, testBucket, q)
		all = page.Prefixes
		for _, v := range page.Versions {
			all = append(all, fmt.Sprint(v.Key, " ", v.Size, " ", v.Latest))
		}
		return err
	})
	return all
}

// A cleanup that deletes versions page by page must learn which version has become current.
func TestVersionsAfterDeletedMarker(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	n := c.nodes[0]
	c.setVersioning(bucket.Versioned)
	n.writes("k", "1")
	n.writes("k", "22")
	c.setVersioning(bucket.Suspended)
	n.writes("k", "333")
	c.setVersioning(bucket.Versioned)
	newest := n.writes("k", "4444")
	expect := func(marker string, want ...string) {
		t.Helper()
		if got := n.pageAfter(VersionsQuery{KeyMarker: "k", VersionMarker: marker}); !slices.Equal(got, want) {
			t.Errorf("after %s: %q, want %q", marker, got, want)
		}
	}
	expect(newest, "k 3 false", "k 2 false", "k 1 false")
	n.removes("k", newest)
	expect(newest, "k 3 true", "k 2 false", "k 1 false")
	newest = n.writes("k", "55555")
	n.removes("k", NullVersion)
	expect(NullVersion, "k 2 false", "k 1 false")
	n.removes("k", newest)
	expect(NullVersion, "k 2 true", "k 1 false")
	expect(newest, "k 2 true", "k 1 false")
}

// A marker inside a folder skips the folder, whose common prefix sorts before the marker.
func TestListingsAfterMarkerInFolder(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	n := c.nodes[0]
	c.setVersioning(bucket.Versioned)
	var version string
	var upload UploadID
	for _, k := range []Key{"p/b/1", "p/a/2", "p/a/1"} {
		version, upload = n.writes(k, "x"), c.upload(k).id
	}
	want := []string{"p/b/"}
	for _, withID := range []bool{false, true} {
		q, uploadMarker := VersionsQuery{Prefix: "p/", Delimiter: "/", KeyMarker: "p/a/1"}, ""
		if withID {
			q.VersionMarker, uploadMarker = version, upload.String()
		}
		versions := n.pageAfter(q)
		n.must(func(ctx context.Context, s *Store) error {
			objects, err := s.Lister().List(ctx, testBucket,
				ListQuery{Prefix: "p/", Delimiter: "/", After: "p/a/1", Max: 9})
			uploads, failed := s.Uploads().ListUploads(ctx, testBucket, "p/", "/", "p/a/1", uploadMarker, 9)
			for _, got := range [][]string{objects.Prefixes, versions, uploads.Prefixes} {
				if !slices.Equal(got, want) {
					t.Errorf("with an ID marker: %v; listed %q, want %q", withID, got, want)
				}
			}
			return errors.Join(err, failed)
		})
	}
}

func TestUploadsOfKeyAreListedOldestFirst(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	var want, got []UploadID
	for range 8 {
		want = append(want, c.upload("k").id)
	}
	c.nodes[1].must(func(ctx context.Context, s *Store) error {
		page, err := s.Uploads().ListUploads(ctx, testBucket, "", "", "", "", PageMax)
		for _, u := range page.Uploads {
			got = append(got, u.ID)
		}
		return err
	})
	if !slices.Equal(got, want) {
		t.Errorf("listed %v, want %v", got, want)
	}
}

// A completion fails unless each checksum that it names for a part was computed from that part.
func TestCompletionVerifiesPartChecksums(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	u := c.upload("k")
	ref := u.parts([]byte("one"))[0]
	for _, tt := range []struct {
		sum  Checksum
		want error
	}{
		{sum: Checksum{Algo: "SHA256", Value: ref.ETag}, want: ErrInvalidPart},
		{sum: Checksum{Algo: "CRC32", Value: "other"}, want: ErrInvalidPart},
		{sum: Checksum{Algo: "CRC32", Value: ref.ETag}, want: nil},
	} {
		ref.Checksums = []Checksum{tt.sum}
		if _, _, err := u.timeCompletion(ref); !errors.Is(err, tt.want) {
			t.Errorf("%+v: %v, want %v", tt.sum, err, tt.want)
		}
	}
}
