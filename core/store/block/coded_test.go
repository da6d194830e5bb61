package block_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/core/store/block/transfer"
	"granary/core/store/table"
	tablerepair "granary/core/store/table/repair"
	"granary/sim/disk"
)

const allFragments = "2/0 2/1 2/2"

func TestCodedBlockSurvivesAnyNode(t *testing.T) {
	for down := range 3 {
		runCodedStory(t, 3, func(c *codedCluster) {
			c.mustWrite(codedRef(1))
			c.wantFiles("at the acknowledgement", allFragments)
			c.wantSettled(allFragments)
			c.nodes[down].crash()
			c.wantReadable((down + 1) % 3)
			c.wantReadable((down + 2) % 3)
		})
	}
}

// Compression does not change fragments, and a block that compresses to less than a fragment stays a copy.
func TestCodingAndCompression(t *testing.T) {
	for _, tc := range []struct {
		random int
		want   string
	}{
		{random: 15_000, want: allFragments},
		{random: 7_000, want: "copy copy copy"},
	} {
		var mutants []string
		if tc.want == allFragments {
			mutants = []string{"erasure: fragments of the compressed form"}
		}
		runCodedStory(t, 3, func(c *codedCluster) {
			c.compress = true
			c.nodes[0].crash()
			c.nodes[0].boot()
			c.connect()
			c.setContent(append(randomBytes(tc.random), make([]byte, 20_000-tc.random)...))
			c.mustWrite(codedRef(1))
			c.wantSettled(tc.want)
			c.wantReadable(1)
		}, mutants...)
	}
}

// While a replica cannot store its fragment, the others get copies. They are trimmed once it has caught up.
func TestCodedWriteFallsBackToCopies(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.nodes[2].full = true
		c.mustWrite(codedRef(1))
		c.wantFiles("at the acknowledgement", "copy copy -")
		c.Run(trimTime)
		c.wantFiles("while the node is full", "copy copy -")
		backlog := c.nodes[0].store.Local.Index.Trims.Backlog()
		c.check(backlog.Blocks == 1 && backlog.Bytes == int64(len(c.data)+1) &&
			strings.Contains(backlog.Waiting, c.nodes[2].ID.Short()), "the backlog is %+v", backlog)
		c.nodes[2].full = false
		c.Run(resyncBackoffMax)
		c.wantSettled(allFragments)
	}, "erasure: ack-at-majority", "erasure: trim-at-majority", "erasure: never-trim")
}

// Two copies are damaged unnoticed. The third must not be trimmed before they are repaired.
func TestTrimKeepsLastIntactCopy(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.placeCopies(codedRef(1), 0, 1, 2)
		damaged := c.fullCopy()
		damaged[1000] ^= 1
		c.overwrite(1, damaged)
		c.overwrite(2, damaged)
		c.Run(trimTime)
		c.wantSettled(allFragments)
		c.wantReadable(1)
	}, "erasure: trim-trusts-records")
}

// A frozen replica delays a write and a new reference by seconds, and a read by the hedge delay.
func TestFrozenFragmentHolder(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.mustWrite(codedRef(1))
		c.Sched.After(0, c.nodes[1].Env.Pause)
		began := c.Sched.Now()
		c.wantReadable(0)
		err := c.nodes[0].do(func(ctx context.Context, s *testStore) error {
			return s.AddReference(ctx, c.hash, codedRef(2), nil)
		})
		c.check(err == nil, "new reference: %v", err)
		c.wantFiles("after the new reference", "copy 2/1 copy")
		c.setContent(randomBytes(30_000))
		c.mustWrite(codedRef(1))
		c.wantFiles("after the write", "copy - copy")
		c.check(c.Sched.Now()-began < 6*time.Second, "that took %v", c.Sched.Now()-began)
	})
}

// With two replicas in each zone, k + 1 fragments do not survive the loss of a zone.
func TestFragmentQuorumCountsFailureDomains(t *testing.T) {
	runCodedStory(t, 4, func(c *codedCluster) {
		set := c.codedSet(1, 2, 0, 1, 2, 3)
		set.Code.Holders[1].Domain, set.Code.Holders[3].Domain = 0, 2
		c.setLayout(set)
		c.nodes[3].full = true
		c.mustWrite(codedRef(1))
		c.wantFiles("at the acknowledgement", "copy copy copy -")
	}, "erasure: ack-at-k-plus-1")
}

func TestCodedWriteDuringMigration(t *testing.T) {
	runCodedStory(t, 4, func(c *codedCluster) {
		c.setLayout(c.codedSet(1, 2, 0, 1, 2), c.codedSet(2, 2, 0, 1, 3))
		c.nodes[3].full = true
		c.mustWrite(codedRef(1))
		c.wantFiles("at the acknowledgement", "copy copy copy -", "copy copy 2/2 -")
	}, "erasure: ack-in-old-set-only")
}

// A standard reference gets copies before it is acknowledged, and they are trimmed when it is deleted.
func TestStandardReferenceToCodedBlock(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.mustWrite(codedRef(1))
		c.pause(repair.ResyncJob)
		err := c.nodes[0].do(func(ctx context.Context, s *testStore) error {
			return s.AddReference(ctx, c.hash, refOf(2), nil)
		})
		c.check(err == nil, "new reference: %v", err)
		c.wantFiles("at the acknowledgement", "copy copy copy", "copy copy 2/2", "copy 2/1 copy")
		c.mustWrite(codedRef(3))
		c.Run(trimTime)
		c.wantFiles("after another coded write", "copy copy copy")
		c.resume(repair.ResyncJob)
		c.check(c.nodes[0].release(2, c.hash) == nil, "release failed")
		c.wantSettled(allFragments)
	}, "erasure: copy-quorum-counts-fragments", "erasure: fragment-replaces-copy", "erasure: trim-ignores-class")
}

func TestFragmentReplacesNoIntactFile(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.pause(repair.ResyncJob)
		c.place(2, c.fragment(2, 0), codedRef(1))
		c.place(2, c.fragment(2, 2), codedRef(2))
		c.overwrite(1, c.fullCopy()) // as after the loss of the node's records
		c.place(1, c.fragment(2, 1), codedRef(2))
		c.wantFiles("after the writes", "- copy 2/0")
		c.resume(repair.ResyncJob)
		c.Run(resyncBackoffMax)
		c.wantSettled(allFragments)
	}, "erasure: fragment-replaces-fragment")
}

// A coded upload needs the same writes whether or not another owner has stored its content, and in whichever
// form.
func TestFragmentOfAnotherOwnerIsWrittenAgain(t *testing.T) {
	for files, other := range map[string]block.Ref{allFragments: codedRef(1), "copy copy copy": refOf(1)} {
		runCodedStory(t, 3, func(c *codedCluster) {
			c.mustWrite(other)
			c.Run(time.Second)
			writes := 0
			for _, h := range c.nodes {
				h.disk.OnChange = func(block.Hash) { writes++ }
			}
			c.mustWrite(codedRef(2))
			c.check(writes == len(c.nodes), "%d files were written beside %q", writes, files)
			c.wantFiles("after the second upload", files)

			// As with new content, the fragments need every replica, and that needs space.
			c.nodes[2].full = true
			c.mustWrite(codedRef(3))
			fallbacks := c.Sched.Counter("block_coded_fallbacks_total")
			c.check(fallbacks == 1, "%v uploads fell back to copies beside %q", fallbacks, files)
		})
	}
}

// When k changes, the nodes that stay get copies, so that the block is restorable at every moment.
func TestChangeOfCode(t *testing.T) {
	runCodedStory(t, 4, func(c *codedCluster) {
		c.mustWrite(codedRef(1))
		c.pause(repair.ResyncJob)
		wider := c.codedSet(2, 3, 0, 1, 2, 3)
		c.changeLayout(c.codedSet(1, 2, 0, 1, 2), wider)
		c.wantMigration("with a fragment of the old code", migrationState{node: 0, waitsForBlock: true})
		c.place(3, nil, codedRef(1))
		c.resume(repair.ResyncJob)
		c.Run(trimTime)
		c.wantFiles("during the migration", "copy copy copy 3/3")
		c.setLayout(wider)
		c.wantSettled("3/0 3/1 3/2 3/3")
		c.wantReadable(3)
		c.changeLayout(wider, c.codedSet(3, 1, 0, 1, 2, 3))
		c.setLayout(c.View.Live[1])
		c.wantSettled("copy copy copy copy")
		c.changeLayout(c.codedSet(4, 2, 0, 1, 2, 3))
		c.wantSettled("2/0 2/1 2/2 2/3")
	}, "erasure: repair-replaces-fragment", "erasure: sync-with-any-fragment")
}

// A node that missed a migration considers a partition to belong to others, and periodically drops its rows. It
// must not do so with a reference that it has acknowledged under the newer layout.
func TestReplicaLearnsNewerLayout(t *testing.T) {
	runCodedStory(t, 4, func(c *codedCluster) {
		late := c.nodes[2]
		c.setLayout(c.codedSet(2, 2, 0, 1, 3))
		stale := c.View
		late.stale = &stale
		late.fence(migration.Guard{Newest: 2})
		late.onFetch = func(ctx context.Context) error { return late.raiseFence(ctx, 3) }
		c.setLayout(c.codedSet(3, 2, 0, 1, 2))
		c.mustWrite(codedRef(1))
		late.must(func(ctx context.Context, _ *testStore) error {
			_, err := late.rows.Store.DropMovedRows(ctx, 0, 0xffff, stale.Layout, 100)
			if errors.Is(err, migration.ErrOldLayout) {
				return nil
			}
			return err
		})
		c.check(late.refers(c.hash) == 1, "the node dropped a reference that it had acknowledged")
	}, "erasure: store-under-unknown-layout")
}

func TestTrimNeedsTheRightFragment(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.pause(repair.ResyncJob)
		c.placeCopies(codedRef(1), 0, 1)
		c.place(2, c.fragment(2, 0), codedRef(1))
		c.Run(trimTime)
		c.wantFiles("with a misplaced fragment", "copy copy 2/0")
	}, "erasure: trim-counts-any-fragment")
}

// The third replica holds the block only for another owner, and would remove it with that owner.
func TestTrimNeedsTheSameReferences(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.pause(tablerepair.AntiEntropyJob)
		c.placeCopies(codedRef(1), 0, 1)
		c.place(2, c.fragment(2, 2), codedRef(2))
		c.Run(trimTime)
		c.wantFiles("with different references", "copy copy 2/2")
	}, "erasure: trim-ignores-references")
}

func TestTrimWaitsForLostNode(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.setLayout(c.View.Live[0].WithoutLostNodes(func(id rt.NodeID) bool { return id == c.nodes[2].ID }))
		c.mustWrite(codedRef(1))
		c.Run(trimTime)
		c.wantFiles("with a lost node", "copy copy -")
	}, "erasure: a lost node counts in a trim")
}

// overtakeTrim runs change on node 0 after the replicas have agreed to a trim, and before the trim's transaction.
func (c *codedCluster) overtakeTrim(change func(context.Context, *testStore) error) {
	c.pause(repair.ResyncJob)
	c.placeCopies(codedRef(1), 0)
	c.place(1, c.fragment(2, 1), codedRef(1))
	c.place(2, c.fragment(2, 2), codedRef(1))
	c.nodes[0].must(func(ctx context.Context, s *testStore) error {
		return s.withHashLock(ctx, c.hash, func() error {
			return errors.Join(c.nodes[0].Env.Sleep(ctx, trimTime), change(ctx, s))
		})
	})
	c.Run(time.Second)
	c.wantFiles("after the overtaken trim", "copy 2/1 2/2")
}

func TestTrimOvertakenByReference(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.overtakeTrim(func(ctx context.Context, s *testStore) error {
			return s.putLocal(ctx, c.hash, nil, refOf(2), c.View.Plan())
		})
	}, "erasure: trim-commit-any-references", "erasure: trim-file-first")
}

func TestTrimOvertakenByLayout(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.overtakeTrim(func(ctx context.Context, _ *testStore) error {
			return c.nodes[0].raiseFence(ctx, 2)
		})
	}, "erasure: trim-commit-any-layout")
}

func TestInterruptedTrimIsFinished(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.placeCopies(codedRef(1), 0, 1, 2)
		c.nodes[0].must(func(ctx context.Context, s *testStore) error {
			return s.recordFragment(ctx, c.hash, c.fragment(2, 0))
		})
		c.nodes[0].crash()
		c.nodes[0].boot()
		c.nodes[0].must(func(ctx context.Context, s *testStore) error { return s.Local.Index.RecountUsedBytes(ctx) })
		c.connect()
		c.wantSettled(allFragments)
	})
}

func (c *codedCluster) markCoded(owner byte) error {
	return c.nodes[1].do(func(ctx context.Context, s *testStore) error {
		return s.MarkCoded(ctx, block.Owner{owner}, []block.Hash{c.hash})
	})
}

// One replica has missed a write, and another misses its transition. A mark on the third alone is not durable.
func TestMarkCodedNeedsQuorumOfReferences(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.placeCopies(refOf(1), 0, 2)
		c.nodes[2].crash()
		err := c.markCoded(1)
		c.check(errors.Is(err, migration.ErrSyncing), "marking one of three replicas returned %v", err)

		c.placeCopies(refOf(1), 1)
		err = c.markCoded(1)
		c.check(err == nil, "marking two of three replicas returned %v", err)
	}, "erasure: an absent reference counts as marked")
}

// A transition moves no content, works on full nodes, and does not create references.
func TestMarkCoded(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.mustWrite(refOf(1))
		c.Run(time.Second)
		for _, h := range c.nodes {
			h.full, h.disk.Capacity = true, h.disk.UsedBytes()
		}
		c.check(c.markCoded(1) == nil, "an existing reference was not marked")
		c.check(errors.Is(c.markCoded(2), migration.ErrSyncing), "a reference that does not exist was marked")
		c.wantSettled(allFragments)
		c.check(c.nodes[0].refers(c.hash) == 1, "MarkCoded created a reference")
	}, "erasure: mark_coded creates a reference", "erasure: a full node cannot trim")
}

// A full disk that cannot erase the copy yet has no room for the fragment. The trim must wait for it.
func TestTrimWaitsForDeferredErasure(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.placeCopies(codedRef(1), 0, 1, 2)
		image := c.nodes[0].disk
		image.Capacity = image.UsedBytes()
		image.DeferErasure()
		c.Run(3 * trimTime)
		c.wantFiles("while the erasure is deferred", "copy 2/1 2/2")
		c.wantReadable(0)

		image.ResumeErasure()
		c.wantSettled(allFragments)
	})
}

// The old layout is retired before the new replica is in sync, and then another fragment is lost.
func TestFormerReplicaHasNeededFragment(t *testing.T) {
	runCodedStory(t, 4, func(c *codedCluster) {
		c.mustWrite(codedRef(1))
		c.changeLayout(c.codedSet(2, 2, 0, 1, 3))
		c.overwrite(1, nil)
		c.nodes[3].Jobs.Find(repair.ResyncJob).Pause()
		c.place(3, nil, codedRef(1))
		c.wantReadable(0)
		c.Run(time.Second)
		c.wantFiles("after the read found the loss", "2/0 2/1 2/2 -")
		c.resume(repair.ResyncJob)
		c.wantSettled("2/0 2/1 2/2 2/2")
	}, "erasure: repair-asks-live-sets-only")
}

// A block counts as missing for good only if no member can still accept the rest of its write, and only until the
// layout changes.
func TestConfirmedMissingNeedsFence(t *testing.T) {
	runCodedStory(t, 4, func(c *codedCluster) {
		c.pause(tablerepair.AntiEntropyJob)
		c.place(0, c.fragment(2, 0), codedRef(1))
		c.setLayout(c.codedSet(1, 2, 0, 1, 2), c.codedSet(2, 2, 0, 1, 3))
		for i, h := range c.nodes {
			h.fence(migration.Guard{Newest: []uint64{2, 2, 1, 2}[i]})
		}
		c.place(3, nil, codedRef(1))
		c.Run(5 * time.Second)
		c.wantMigration("while a member has the old layout", migrationState{node: 3, waitsForBlock: true})
		c.nodes[2].fence(migration.Guard{Newest: 2})
		c.Run(resyncBackoffMax)
		c.wantMigration("after all members have the layout", migrationState{node: 3, waitsForBlock: false})
		c.pause(repair.ResyncJob)
		c.changeLayout(c.View.Live[1], c.codedSet(3, 2, 2, 1, 3))
		c.wantMigration("under the next layout", migrationState{node: 3, waitsForBlock: true})
	}, "erasure: missing-by-unfenced", "erasure: missing-of-old-layout")
}

func TestTooFewFragments(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.place(0, c.fragment(2, 0), codedRef(1))
		c.place(1, c.fragment(3, 1), codedRef(1)) // of no use, since it belongs to another code
		c.place(2, nil, codedRef(1))
		c.Run(5 * time.Second)
		err := c.read(2, transfer.ReadOptions{Coded: true})
		c.check(errors.Is(err, block.ErrTooFewFragments), "read: %v", err)
		c.wantMigration("without enough fragments", migrationState{node: 2, waitsForBlock: false})
		c.nodes[2].must(func(ctx context.Context, s *testStore) error {
			lost, err := s.ListLost(block.Hash{})
			c.check(len(lost) == 1, "%d blocks are listed as lost", len(lost))
			refusals, failed := s.MarkLost(ctx, []block.Hash{c.hash})
			c.check(errors.Join(refusals...) == nil, "MarkLost: %v", refusals)
			return errors.Join(err, failed)
		})
		c.Run(time.Second)
		err = c.read(0, transfer.ReadOptions{})
		c.check(errors.Is(err, block.ErrLost), "read after MarkLost: %v", err)
		c.mustWrite(codedRef(2))
		c.Run(resyncBackoffMax)
		c.wantSettled(allFragments)
		c.nodes[2].must(func(ctx context.Context, s *testStore) error {
			refusals, err := s.MarkLost(ctx, []block.Hash{c.hash})
			c.check(errors.Join(refusals...) != nil, "a block with enough fragments was marked lost")
			return err
		})
	}, "erasure: fragments of two codes are combined")
}

// A damaged fragment never reaches a reader, and is rebuilt.
func TestDamagedFragment(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.mustWrite(codedRef(1))
		c.nodes[1].disk.FlipBit(c.hash, 77)
		c.wantReadable(0)
		c.wantSettled(allFragments)
	})
}

// A fragment that was cut from other content has a valid checksum. Only decoding reveals it.
func TestWrongFragment(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.mustWrite(codedRef(1))
		other := slices.Clone(c.data)
		other[5]++
		c.overwrite(0, c.fragmentOf(c.hash, other, 2, 0))
		c.wantReadable(0)
		c.wantSettled(allFragments)
		c.overwrite(2, c.fragmentOf(c.hash, other, 2, 2))
		verify := func(ctx context.Context, s *testStore) error { return s.Fetcher.VerifyFragments(ctx, c.hash) }
		err := c.nodes[0].do(verify)
		c.check(errors.Is(err, block.ErrCorrupt), "verification of a wrong parity fragment: %v", err)
		c.wantSettled(allFragments)
		err = c.nodes[0].do(verify)
		c.check(err == nil, "verification after the repair: %v", err)
	}, "erasure: no hash after decoding")
}

func TestFragmentOfAnotherBlock(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.mustWrite(codedRef(1))
		other := make([]byte, len(c.data))
		c.overwrite(2, c.fragmentOf(block.HashOf(other), other, 2, 2))
		c.nodes[2].store.StartScrub()
		c.wantSettled(allFragments)
	}, "erasure: checksum without the hash")
}

func TestContentDamagedBeforeCutting(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		err := c.write(codedRef(1), func(content []byte) { content[5]++ })
		c.check(errors.Is(err, block.ErrCorrupt), "write: %v", err)
		c.wantSettled("- - -")
	}, "erasure: no second check after cutting")
}

func TestFragmentConfirmsNoSpeculativeCommit(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.mustWrite(codedRef(1))
		err := c.nodes[1].do(func(ctx context.Context, s *testStore) error {
			return block.AwaitPendingForTest(ctx, s.Store, block.PendingBlock{
				Hash:    c.hash,
				Owner:   block.Owner{1},
				Holders: []rt.NodeID{c.nodes[1].ID},
				Plan:    c.View.Plan(),
			})

		})
		c.check(errors.Is(err, table.ErrPrecondition), "waiting for a copy: %v", err)
	}, "erasure: block.await_durable for a fragment")
}

// A disk returns with an old fragment of a block of which the node now has a copy on its other disk.
func TestScrubPrefersCopy(t *testing.T) {
	for copyOn := range 2 {
		runCodedStory(t, 3, func(c *codedCluster) {
			h := c.nodes[0]
			c.pause(repair.ResyncJob)
			h.crash()
			h.more = []*disk.Image{disk.NewImage()}
			h.boot()
			h.Jobs.Find(repair.ResyncJob).Pause()
			c.place(0, c.fullCopy(), refOf(1))
			h.must(func(ctx context.Context, s *testStore) error {
				disks := s.Local.MemberDisks()
				s.StartScrub()
				return s.withHashLock(ctx, c.hash, func() error {
					return errors.Join(disks[copyOn].Disk.Write(ctx, c.hash, c.fullCopy()),
						disks[1-copyOn].Disk.Write(ctx, c.hash, c.fragment(2, 0)))
				})
			})
			c.Run(time.Second)
			h.store.StartScrub()
			c.Run(time.Second)
			c.wantFiles("after the scrub", "copy - -")
		}, []string{"erasure: scrub prefers a fragment"}[:copyOn]...)
	}
}

func TestRangesOfCodedBlockAreFetchedOnce(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.mustWrite(codedRef(1))
		for i := range 2 {
			began := c.Sched.Now()
			c.nodes[0].must(func(ctx context.Context, s *testStore) error {
				key := transfer.CacheKey{Hash: c.hash}
				buf, err := s.Fetcher.ReadCached(ctx, key, int64(len(c.data)), transfer.ReadOptions{Coded: true})
				if err == nil {
					c.check(bytes.Equal(buf.Data, c.data), "read %d returned other content", i)
					buf.Release()
				}
				return err
			})
			took := c.Sched.Now() - began
			c.check(took >= roundTrip == (i == 0), "read %d took %v", i, took)
		}
	})
}

// A full uplink does not make an upload fall back to copies, but a replica that is far slower than the others does.
func TestCodedUploadFromHome(t *testing.T) {
	for _, slowDisk := range []bool{false, true} {
		c := newHomeCluster(t, "", 20e6, 20e6, 20e6)
		c.setLayout(c.codedSet(1, 2, 0, 1, 2))
		if slowDisk {
			c.nodes[2].disk.Timing.Sync = func(*rand.Rand) time.Duration { return 20 * time.Second }
		}
		blocks := some(8, block.SizeMax)
		took, _ := c.nodes[0].continueUpload(c.nodes[0].store.NewUpload(block.UploadOptions{}), codedRef(1), blocks)
		copies := 0
		for _, b := range blocks {
			if c.nodes[0].whole(block.HashOf(b)) {
				copies++
			}
		}
		bound := time.Duration(len(blocks)) * block.SizeMax * 8 * time.Second / 20e6
		if (!slowDisk && (copies > 0 || took > bound*5/4)) || (slowDisk && copies < len(blocks)) {
			t.Errorf("slow replica %v: %d blocks were sent as copies, in %v; the uplink needs %v", slowDisk, copies,
				took, bound)
		}
	}
}
