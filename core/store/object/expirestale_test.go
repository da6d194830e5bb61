package object

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/hlc"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// staleHistory is a key with four old versions, whose sizes are 1 to 4, and the changes that one replica misses.
type staleHistory struct {
	deleted     int  // bit n selects the version of size n+1
	overwritten bool // by a recent version of size 5
	null        int  // the size of the null version, or 0
}

func (h staleHistory) key() Key { return Key(fmt.Sprint(h.deleted, h.overwritten, h.null)) }

// wantedSizes returns the versions that remain under a rule that expires old versions except the newest kept ones.
func (h staleHistory) wantedSizes(kept int) (sizes []int64) {
	if h.overwritten {
		sizes = append(sizes, 5)
		kept = max(kept, 1) // the next version has only just become noncurrent
	}
	for size := int64(4); size >= 1; size-- {
		if h.deleted&(1<<(size-1)) == 0 {
			sizes = append(sizes, size)
		}
	}
	return sizes[:min(len(sizes), 1+kept)]
}

// missHistories creates the keys, and returns the node that has missed their changes.
func (c *testCluster) missHistories(histories []staleHistory) *testNode {
	a := c.nodes[0]
	old := WriteOptions{Modified: a.Env.Wall().Add(-100 * 24 * time.Hour).Unix()}
	var deletions []RemoveRequest
	for size := 1; size <= 4; size++ {
		for _, versioning := range []bucket.Versioning{bucket.Suspended, bucket.Versioned} {
			c.Run(time.Millisecond) // two changes at the same time would tie
			c.setVersioning(versioning)
			b := &bucket.Bucket{ID: testBucket, Versioning: versioning}
			for _, h := range histories {
				if (h.null == size) != (versioning == bucket.Suspended) {
					continue
				}
				a.must(func(ctx context.Context, s *Store) error {
					info, err := putWith(ctx, s, b, h.key(), make([]byte, size), old)
					if h.deleted&(1<<(size-1)) != 0 {
						deletions = append(deletions, RemoveRequest{Key: h.key(), Version: info.VersionName})
					}
					return err
				})
			}
		}
	}
	return c.miss(func() {
		a.removeAll(deletions)
		for _, h := range histories {
			if h.overwritten {
				a.writes(h.key(), "55555")
			}
		}
	})
}

// Whichever deletions and writes of a key a replica has missed, it expires no version that the rule keeps.
func TestExpirationAtStaleReplica(t *testing.T) {
	var histories []staleHistory
	for deleted := range 1 << 4 {
		for _, null := range []int{0, 3} {
			histories = append(histories, staleHistory{deleted, false, null}, staleHistory{deleted, true, null})
		}
	}
	for _, mutant := range sched.MutantsToTest("lifecycle: one replica counts the newer versions") {
		var problems []string
		for kept, pageRows := range []int{PageMax, 1} {
			c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutant)
			a, stale := c.nodes[0], c.missHistories(histories)
			stale.expirer.PageRows = pageRows
			rule := lifecycle.Rule{NoncurrentDays: 30, NoncurrentKept: kept}
			stale.expireFrom(rule, nil)
			c.Run(time.Second)
			a.expireFrom(rule, nil) // the stale replica may also leave too much

			got := map[Key][]int64{}
			a.must(func(ctx context.Context, s *Store) error {
				page, err := s.Lister().ListVersions(ctx, testBucket, VersionsQuery{Max: PageMax})
				for _, v := range page.Versions {
					got[v.Key] = append(got[v.Key], v.Size)
				}
				return err
			})
			for _, h := range histories {
				if want := h.wantedSizes(kept); !slices.Equal(got[h.key()], want) {
					problems = append(problems, fmt.Sprintf("%+v, %d kept: %v, want %v", h, kept, got[h.key()], want))
				}
			}
		}
		expectDetected(t, mutant, problems)
	}
}

// A replica that has missed the latest part of an upload does not take the upload for abandoned.
func TestExpirationOfUploadAtStaleReplica(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("lifecycle: one replica dates the last part") {
		c := newClusterOf(t, 1, 0, flat(), table.GCConfig{}, mutant)
		a := c.nodes[0]
		active, abandoned := c.upload("active"), c.upload("abandoned")
		active.parts([]byte("first"))
		abandoned.parts([]byte("first"))
		later := a.Env.Wall().Add(6 * 24 * time.Hour)
		stale := c.miss(func() {
			for _, n := range c.nodes[:2] {
				n.Clock.Merge(hlc.At(later))
			}
			active.parts([]byte("again"))
		})

		var uploads []UploadInfo
		stale.must(func(ctx context.Context, s *Store) error {
			if _, err := stale.expirer.ExpirePage(ctx, plainBucket, later.Add(3*24*time.Hour), []byte{1}); err != nil {
				return err
			}
			page, err := s.Uploads().ListUploads(ctx, testBucket, "", "", "", "", PageMax)
			uploads = page.Uploads
			return err
		})
		var problems []string
		if len(uploads) != 1 || uploads[0].ID != active.id {
			problems = append(problems, fmt.Sprintf("remaining uploads: %v", uploads))
		}
		expectDetected(t, mutant, problems)
	}
}

// A row that no replica can read does not keep the rest of its bucket from expiring.
func TestExpirationContinuesAfterLostRow(t *testing.T) {
	for _, lost := range []replica.TableID{0, replica.Object, replica.Version, replica.Upload} {
		c := reclaimCluster(t, 1)
		c.setVersioning(bucket.Versioned)
		a, sorts := c.nodes[0], map[replica.TableID][]byte{replica.Object: []byte("b")}
		for _, k := range []Key{"a", "b", "c"} {
			old, u := a.writes(k, "1"), c.upload(k)
			a.writes(k, "22")
			if k == "b" {
				sorts[replica.Version], _ = model.VersionSortKey(k, old)
				sorts[replica.Upload] = model.UploadSortKey(k, u.id)
			}
		}
		c.Run(time.Second)
		if lost != 0 {
			for _, n := range c.nodes {
				n.corruptRow(lost, sorts[lost])
			}
			a.awaitRowRepair()
		}

		a.expireFrom(lifecycle.Rule{NoncurrentDays: 1, UploadDays: 1}, nil)
		for _, prefix := range []string{"a", "c"} {
			if got := a.versions(VersionsQuery{Prefix: prefix, Max: PageMax}); strings.Contains(got, ":1") {
				t.Errorf("table %d: the versions are %q", lost, got)
			}
			a.must(func(ctx context.Context, s *Store) error {
				page, err := s.Uploads().ListUploads(ctx, testBucket, prefix, "", "", "", PageMax)
				if len(page.Uploads) > 0 {
					t.Errorf("table %d: the upload of %q remains", lost, prefix)
				}
				return err
			})
		}
	}
}
