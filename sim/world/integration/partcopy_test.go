package integration

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"granary/core/service/rebalance"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// copyBlockSize is the block size in the tests of part copies. Such blocks are large enough to be coded.
const copyBlockSize = classObjectSize

// copyAsOnePart copies an object with UploadPartCopy. class is that of the new object, and byteRange may be empty.
func (c *client) copyAsOnePart(target, class, source, byteRange string) {
	c.t.Helper()
	created := c.do("POST", target+"?uploads", nil, "X-Amz-Storage-Class", class)
	upload := target + "?uploadId=" + elementText(created, "UploadId")
	header := []string{"X-Amz-Copy-Source", source}
	if byteRange != "" {
		header = append(header, "X-Amz-Copy-Source-Range", byteRange)
	}
	part := c.do("PUT", upload+"&partNumber=1", nil, header...)
	if part.Code != 200 {
		c.t.Fatalf("copy of %s: status %d: %s", source, part.Code, part.Body)
	}
	c.expect(200, "POST", upload, []byte("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"+
		elementText(part, "ETag")+"</ETag></Part></CompleteMultipartUpload>"))
}

// A copy to another bucket sends all but the whole blocks of its source. In each case, a third bucket has the very
// blocks of the result as copies. The copy must not profit from those, because its client could tell from the time.
func TestStreamedCopySharesOnlyBlocksOfItsSource(t *testing.T) {
	testtier.SkipSlow(t)
	const (
		block           = copyBlockSize
		size            = 3*block + block/2
		standard, coded = "STANDARD", "STANDARD_IA"
	)
	tests := []struct {
		name           string
		source, target string // storage classes
		from, to       int
		newChecksum    bool // a CopyObject that has to read its source, instead of a part copy
		shared         int  // bytes
	}{
		{name: "all", source: standard, target: standard, to: size, shared: size},
		{name: "aligned", source: standard, target: standard, from: block, to: 3 * block, shared: 2 * block},
		{name: "ragged-end", source: standard, target: standard, from: block, to: 3*block - 1, shared: block},
		{name: "shifted", source: standard, target: standard, from: 1, to: size},
		{name: "to-coded", source: standard, target: coded, to: size, shared: size},
		{name: "both-coded", source: coded, target: coded, to: size, shared: size},
		{name: "from-coded", source: coded, target: standard, to: size},
		{name: "new-checksum", source: standard, target: standard, to: size, newChecksum: true, shared: size},
	}
	for _, mutant := range sched.MutantsToTest("object: a copy shares blocks that its source lacks",
		"object: a standard copy shares the blocks of a coded source") {
		o := threeSites(1)
		o.Code, o.BlockSize = "2+1", block
		w, c := withBucket(t, o, mutant)
		c.expect(200, "PUT", "/target", nil)
		c.expect(200, "PUT", "/third", nil)
		readCounter := func(name string) int {
			w.mustRun(t, 2*time.Second) // the last replica finishes, and the nodes publish their traffic
			return int(w.Sched.Counter(name))
		}

		var problems []string
		for _, tt := range tests {
			data := uniqueContent(tt.name, size)
			source, target := "/photos/"+tt.name, "/target/"+tt.name
			want := data[tt.from:tt.to]
			c.putWith(source, data, "X-Amz-Storage-Class", tt.source)
			c.putWith("/third/"+tt.name, want)

			shared := -readCounter("block_deduplicated_bytes_total")
			sent := -readCounter("rpc_sent_bytes_total")
			if tt.newChecksum {
				c.putWith(target, nil, "X-Amz-Copy-Source", source, "X-Amz-Checksum-Algorithm", "SHA256")
			} else {
				c.copyAsOnePart(target, tt.target, source, fmt.Sprintf("bytes=%d-%d", tt.from, tt.to-1))
			}
			sent += readCounter("rpc_sent_bytes_total")
			shared += readCounter("block_deduplicated_bytes_total")

			// Two replicas receive each of the other blocks. The rest is metadata and background traffic.
			sentMin := 2 * (len(want) - tt.shared)
			if shared != tt.shared || sent < sentMin || sent > sentMin+block/2 {
				problems = append(problems, fmt.Sprintf("%s: %d bytes were shared and %d sent, want %d and about %d",
					tt.name, shared, sent, tt.shared, sentMin))
			}
			if got := c.from(1).expect(200, "GET", target, nil); !bytes.Equal(got.Body.Bytes(), want) {
				t.Errorf("%s: the copy has other content", tt.name)
			}
		}
		if (len(problems) == 0) != (mutant == "") {
			t.Errorf("mutant %q: %q", mutant, problems)
		}
	}
}

// An object is moved with a part copy while its blocks are migrating. The new replica lacks them, so they are sent to
// it if it is needed for the quorum. Either way, it has them after the source has been collected.
func TestPartCopyDuringLayoutChange(t *testing.T) {
	testtier.SkipSlow(t)
	for _, replicas := range []int{1, 3} {
		o := optionsWithSuccessor(replicas)
		o.GC, o.BlockSize = optionsWithSpare(replicas).GC, copyBlockSize
		w, c := withBucket(t, o)
		data := uniqueContent("moved", 3*copyBlockSize)
		c.expect(200, "PUT", "/target", nil)
		c.expect(200, "PUT", "/photos/k", data)
		w.mustRun(t, time.Second)

		former, successor := w.Machines[0], w.Machines[replicas]
		job := successor.Node.Jobs().Find(rebalance.JobName)
		job.Pause()
		c.moveRole(former, successor)
		w.mustRun(t, time.Second)
		c.copyAsOnePart("/target/k", "STANDARD", "/photos/k", "")
		c.expect(204, "DELETE", "/photos/k", nil)
		wasSent := w.Sched.RareStateCounts()["a duplicate block was sent again"] > 0
		if wasSent != (replicas == 1) || w.LayoutSettled() {
			t.Errorf("%d replicas: blocks were sent: %v; %s", replicas, wasSent, w.DescribeMigration())
		}

		job.Resume()
		w.mustSettle(t, 1)
		c.ok(w.pollUntil(30*time.Minute, func() bool { return len(former.Disk.Files()) == 0 }))
		if files := len(successor.Disk.Files()); files != 3 {
			t.Errorf("%d replicas: the new one has %d blocks, want 3", replicas, files)
		}
		c.expectOnAllNodes("/target/k", data)
	}
}
