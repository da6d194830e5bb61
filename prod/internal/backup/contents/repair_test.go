package contents_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"testing"
	"time"

	"granary/core/api/admin/repairapi"
	"granary/core/service/loss"
	"granary/core/store/table/replica"
	"granary/prod/internal/backup/contents"
	"granary/sim/model/driver"
	"granary/sim/world"
)

// incompressible returns content that shares no block with that of another seed.
func incompressible(seed byte, size int) string {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return string(data)
}

// damageBlocks corrupts all copies and fragments of all blocks.
func (c *cluster) damageBlocks() {
	c.must(c.Sched.Run(5 * time.Second)) // the last replica is written after the response
	c.damageRounds++
	for _, m := range c.Machines {
		for _, file := range m.Disk.Files() {
			middle := uint64(len(m.Disk.Peek(file))) * 4
			m.Disk.FlipBit(file, middle+c.damageRounds)
		}
	}
}

func (c *cluster) isReadable(b contents.Bucket, v savedVersion) (isReadable bool) {
	c.run(func(ctx context.Context) (err error) {
		isReadable, err = b.IsReadable(ctx, v.Version.Entry)
		return err
	})
	return isReadable
}

func (c *cluster) tryRepair(b contents.Bucket, v savedVersion) error {
	return c.Do(time.Hour, func(ctx context.Context) error { return b.Repair(ctx, v.Version.Entry, v.open) })
}

func (c *cluster) listLost() (entries []loss.Entry) {
	for cursor, more := "", true; more; more = cursor != "" {
		var page loss.Page
		c.must(json.Unmarshal(c.send(driver.Admin, "GET /v1/lost?cursor="+url.QueryEscape(cursor), "").Body, &page))
		entries = append(entries, page.Entries...)
		cursor = page.Next
	}
	return entries
}

// tryDiscard asks to discard a listed version, and reports whether the node has agreed.
func (c *cluster) tryDiscard(e loss.Entry) bool {
	body, err := json.Marshal(repairapi.DiscardVersionRequest{
		Bucket:  e.Bucket,
		Key:     e.Key,
		Version: e.Version,
		WriteID: e.WriteID,
		Block:   e.Block,
	})
	c.must(err)
	reply := c.try(driver.Admin, "POST /v1/lost/discard-version", string(body))
	c.t.Logf("discard %s: %d %s", e.Key, reply.Status, reply.Body)
	var out repairapi.DiscardedVersion
	return reply.Status == 200 && json.Unmarshal(reply.Body, &out) == nil && out.Kept == ""
}

func (c *cluster) listKeys(b contents.Bucket) (keys []string) {
	for _, e := range c.list(b) {
		keys = append(keys, e.Key)
	}
	return keys
}

// forEachKindOfBucket runs a test with the bucket photos, on one node and on three with an erasure code. The bucket has
// either no versioning, or object lock.
func forEachKindOfBucket(t *testing.T, test func(c *cluster, b contents.Bucket, hasLock bool)) {
	for _, nodes := range []int{1, 3} {
		for _, hasLock := range []bool{false, true} {
			t.Run(fmt.Sprintf("nodes=%d,lock=%t", nodes, hasLock), func(t *testing.T) {
				c := newCluster(t, nodes, func(o *world.Options) {
					o.Sched.TinyLimits = hasLock
					if nodes > 1 {
						o.Code = "2+1"
						o.CodedSizeMin = 4 << 10
					}
				})
				c.s3("PUT /photos", "", fmt.Sprint("X-Amz-Bucket-Object-Lock-Enabled: ", hasLock))
				test(c, c.bucket("photos"), hasLock)
			})
		}
	}
}

// A repair accepts only a version's own content, and changes nothing else that a client or a backup can see.
func TestRepairRestoresOnlyTheContent(t *testing.T) {
	forEachKindOfBucket(t, func(c *cluster, b contents.Bucket, hasLock bool) {
		c.s3("PUT /photos/inline", "small")
		c.s3("PUT /photos/compressed", large)
		c.s3("PUT /photos/coded", incompressible(1, 9*blockSize), "X-Amz-Storage-Class: STANDARD_IA")
		c.upload("/photos/parts", incompressible(2, 2*blockSize+7), incompressible(3, blockSize-1), "end")
		if hasLock {
			c.s3("PUT /photos/compressed?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>")
			c.s3("DELETE /photos/inline", "")
			c.s3("PUT /photos/parts", incompressible(4, 3*blockSize))
		}
		saved := c.save(b)
		c.damageBlocks()
		c.damageRow(replica.Content, "inline")
		for _, e := range c.listLost() {
			if e.Key == "compressed" {
				c.send(driver.Admin, "POST /v1/blocks/mark-lost", `{"yes":true,"blocks":["`+e.Block+`"]}`)
			}
		}

		for _, v := range saved.Versions {
			if v.Version.Marker {
				continue
			}
			forged := savedVersion{v.Version, slices.Clone(v.Content)}
			forged.Content[len(forged.Content)-1]++
			if err := c.tryRepair(b, forged); !errors.Is(err, contents.ErrNotRepairable) {
				c.t.Errorf("repair of %s with other content: %v", v.Version.Key, err)
			}
			expectEqual(c.t, v.Version.Key+" is readable before the repair", false, c.isReadable(b, v))
			c.must(c.tryRepair(b, v))
			expectEqual(c.t, v.Version.Key+" is readable after the repair", true, c.isReadable(b, v))
		}

		c.must(c.Sched.Run(time.Minute))
		expectEqual(c.t, "the repaired bucket", saved, c.save(b))
		expectEqual(c.t, "lost data", nil, c.listLost())
	})
}

func TestDiscardDeletesOnlyWhatIsStillLost(t *testing.T) {
	forEachKindOfBucket(t, func(c *cluster, b contents.Bucket, hasLock bool) {
		c.s3("PUT /photos/repaired", large)
		repaired := c.save(b).Versions[0]
		c.s3("PUT /photos/inline", "small")
		for i, key := range []string{"held", "lost", "retained", "rewritten"} {
			c.s3("PUT /photos/"+key, incompressible(byte(i), 3*blockSize))
		}
		want := []string{"repaired", "rewritten"}
		if hasLock {
			c.s3("PUT /photos/held?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>")
			c.s3("PUT /photos/retained?retention", "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>"+
				c.Env.Wall().Add(24*time.Hour).UTC().Format(time.RFC3339)+"</RetainUntilDate></Retention>")
			want = []string{"held", "repaired", "retained", "rewritten"}
		}
		c.damageBlocks()
		c.damageRow(replica.Content, "inline")
		c.send(driver.Admin, "POST /v1/lost/discard", `{"yes":true}`)
		lost := c.listLost()
		expectEqual(c.t, "lost versions", 6, len(lost))

		// The new write of this key loses the same blocks, but nobody has confirmed its deletion.
		c.s3("PUT /photos/rewritten", incompressible(3, 3*blockSize))
		c.damageBlocks()
		c.must(c.tryRepair(b, repaired))

		withForeignBlock := lost[3]
		withForeignBlock.Block = lost[0].Block
		expectEqual(c.t, "discard for the block of another object", false, c.tryDiscard(withForeignBlock))
		for _, e := range lost {
			c.tryDiscard(e)
		}
		expectEqual(c.t, "remaining versions", want, c.listKeys(b))
	})
}

// Each fault begins after the version was listed as lost, and might hide a copy that has returned since.
func TestDiscardNeedsEveryNodeAndDisk(t *testing.T) {
	for name, inject := range map[string]func(*cluster, *world.Machine){
		"none":        func(*cluster, *world.Machine) {},
		"read errors": func(_ *cluster, m *world.Machine) { m.Disk.FailsReads = true },
		"absent disk": func(_ *cluster, m *world.Machine) { m.Disk.Unmounted = true },
		"absent node": func(c *cluster, m *world.Machine) { c.Kill(m) },
	} {
		c := newCluster(t, 3)
		c.saveObject(large)
		c.damageBlocks()
		lost := c.listLost()[0]
		c.send(driver.Admin, "POST /v1/blocks/mark-lost", `{"yes":true,"blocks":["`+lost.Block+`"]}`)

		inject(c, c.Machines[2])
		expectEqual(t, "discarded with the fault "+name, name == "none", c.tryDiscard(lost))
		expectEqual(t, "gone with the fault "+name, name == "none", c.list(c.bucket("source")) == nil)
	}
}
