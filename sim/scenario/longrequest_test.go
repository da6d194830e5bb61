package scenario

import (
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/wire"
	"granary/sim/world"
)

// tinyBlock is a block size with which a few hundred kilobytes need several segments of a block list.
const tinyBlock = 64

// twoSegments is the content of an object whose block list does not fit into its commit.
var twoSegments = strings.Repeat("x", (model.SegmentBlocks+40)*tinyBlock)

// movingCluster has three zones with two nodes each. At first only a1, b1 and c1 store data, or only a1 if there is one
// replica. Requests go to c2, and anti-entropy is paused, because it would hide missing copies.
type movingCluster struct {
	*world.World
	ctx context.Context
	s3  wire.S3Client
	// afterWrite, if not nil, runs on each replica that has merged a plain write of c2, and delays its response.
	afterWrite func(context.Context, *world.Machine)
	problems   error
}

// runMovingCluster plays a script, and returns the responses that differed from its expectations.
func runMovingCluster(t *testing.T, replicas int, configure func(*world.Options), script func(*movingCluster)) error {
	t.Helper()
	testtier.SkipSlow(t)
	c := &movingCluster{}
	topology := netsim.UniformTopology("zones", 3, 2, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	o := world.DefaultOptions(1, topology)
	o.Replicas, o.Gateways = replicas, []string{"a2", "b2", "c2", "c1", "b1"}[:6-replicas]
	o.Partitions = 16
	o.BlockSize = tinyBlock
	o.PartSizeMin = 1
	o.PauseAntiEntropy = true
	o.GC = table.GCForRequestMax(table.RequestMax)
	o.Intercept = func(ctx context.Context, from rt.NodeID, to *world.Machine, method string,
		handle func(context.Context) error) error {
		err := handle(ctx)
		if c.afterWrite != nil && method == "table.write" && from == c.Machines[5].ID {
			c.afterWrite(ctx, to)
		}
		return err
	}
	configure(&o)

	var err error
	if c.World, err = world.New(o); err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.FormCluster(); err != nil {
		t.Fatal(err)
	}
	key, err := c.MakeBucket("bucket")
	if err != nil {
		t.Fatal(err)
	}
	err = c.Do(24*time.Hour, func(ctx context.Context) error {
		c.ctx, c.s3 = ctx, c.S3Client(key, time.Hour)
		script(c)
		return nil
	})
	return errors.Join(err, c.problems)
}

func (c *movingCluster) wait(d time.Duration) { c.Sched.Fail(c.Env.Sleep(c.ctx, d)) }

// request makes a call that must succeed, and returns the body of the response. headers alternates names and values.
func (c *movingCluster) request(method, key, body string, headers ...string) string {
	req := wire.Request{Method: method, Target: "/bucket/" + key, Header: http.Header{}}
	if body != "" {
		req.Body, req.Length = strings.NewReader(body), int64(len(body))
	}
	for pair := range slices.Chunk(headers, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	resp, text, err := c.s3.Fetch(5, req)
	if err != nil || resp.Status >= 300 || strings.Contains(string(text), "<Error>") {
		c.problems = errors.Join(c.problems, fmt.Errorf("%s %s: %v %.600s", method, key, err, text))
	}
	return string(text)
}

func (c *movingCluster) expectContent(key, want string) {
	if got := c.request("GET", key, ""); got != want {
		c.problems = errors.Join(c.problems, fmt.Errorf("%s has %d bytes, want %d", key, len(got), len(want)))
	}
}

// createUpload starts a multipart upload, and returns its key with the query that names it.
func (c *movingCluster) createUpload(key string) string {
	_, rest, _ := strings.Cut(c.request("POST", key+"?uploads=", ""), "<UploadId>")
	id, _, _ := strings.Cut(rest, "<")
	return key + "?uploadId=" + id
}

// finishUpload uploads the parts and completes the upload.
func (c *movingCluster) finishUpload(upload string, parts ...string) {
	list := ""
	for i, part := range parts {
		c.request("PUT", fmt.Sprint(upload, "&partNumber=", i+1), part)
		list += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%x</ETag></Part>", i+1, md5.Sum([]byte(part)))
	}
	c.request("POST", upload, "<CompleteMultipartUpload>"+list+"</CompleteMultipartUpload>")
}

// startMove applies a layout in which the second node of each zone replaces the first.
func (c *movingCluster) startMove() {
	c.Sched.Fail(c.WithCluster(c.ctx, c.Machines[0], func(ctx context.Context, cluster *membership.Cluster) error {
		for i, m := range c.Machines {
			role := layout.Role{Node: m.ID, Zone: layout.ZoneName(m.Zone), Capacity: uint64(i%2) << 40}
			if err := cluster.LayoutChanger().StageRole(ctx, role); err != nil {
				return err
			}
		}
		_, err := cluster.LayoutChanger().ApplyStaged(ctx)
		return err
	}))
}

func (c *movingCluster) awaitMove() {
	for c.wait(time.Second); !c.LayoutSettled(); {
		c.wait(100 * time.Millisecond)
	}
}

// moveAfterNextWrite has a whole migration take place before the coordinator learns the result of its next plain write.
func (c *movingCluster) moveAfterNextWrite() {
	started := false
	c.afterWrite = func(ctx context.Context, m *world.Machine) {
		started = true
		for c.afterWrite != nil && m.Env.Sleep(ctx, 100*time.Millisecond) == nil {
		}
	}
	c.Env.Go("operator", func() {
		for !started {
			c.wait(10 * time.Millisecond)
		}
		c.startMove()
		c.awaitMove()
		c.afterWrite = nil
	})
}

// All replicas move after a request has stored its block lists, and before its commit. No row references the lists
// yet, so the migration leaves them behind.
func TestCommitAfterBlockListsWereLeftBehind(t *testing.T) {
	put := func(headers ...string) func(*movingCluster) string {
		return func(c *movingCluster) string {
			c.moveAfterNextWrite()
			c.request("PUT", "k", twoSegments, headers...)
			return twoSegments
		}
	}
	part := func(c *movingCluster) string {
		upload := c.createUpload("k")
		c.wait(time.Second)
		c.moveAfterNextWrite()
		c.finishUpload(upload, twoSegments)
		return twoSegments
	}
	copyOfManyParts := func(directive string) func(*movingCluster) string {
		return func(c *movingCluster) string {
			parts := slices.Repeat([]string{"part"}, 65)
			c.finishUpload(c.createUpload("source"), parts...)
			c.wait(time.Second)
			c.moveAfterNextWrite()
			c.request("PUT", "k", "", "X-Amz-Copy-Source", "/bucket/source", "X-Amz-Metadata-Directive", directive)
			return strings.Join(parts, "")
		}
	}

	for _, test := range []struct {
		name, mutant string
		replicas     int
		write        func(*movingCluster) (content string)
	}{
		{"put", "object: a layout change strands the block lists of an upload", 3, put()},
		{"conditional put", "table: required parts are not checked", 1, put("If-None-Match", "*")},
		{"part", "table: required parts are not checked", 1, part},
		{"copy", "table: required parts are not checked", 1, copyOfManyParts("COPY")},
		{"move", "object: a layout change strands the block lists of a copy", 3, copyOfManyParts("MOVE")},
	} {
		for _, mutant := range sched.MutantsToTest(test.mutant) {
			enable := func(o *world.Options) { o.Sched.Mutants = []string{mutant} }
			err := runMovingCluster(t, test.replicas, enable, func(c *movingCluster) {
				content := test.write(c)
				if c.afterWrite != nil {
					t.Errorf("%s: the request has ended before the migration", test.name)
				}
				c.expectContent("k", content)
			})
			if (err != nil) != (mutant != "") {
				t.Errorf("%s, mutant %q: %v", test.name, mutant, err)
			}
		}
	}
}

// Uploads that are older than any request can be continued, completed and aborted before the new replicas have copied
// their rows.
func TestOldUploadsDuringMigration(t *testing.T) {
	const requestMax = 2 * time.Minute
	for _, mutant := range sched.MutantsToTest("multipart: a part carries the row of an old upload",
		"multipart: a new replica refuses to end an old upload") {
		configure := func(o *world.Options) {
			o.GC, o.Sched.Mutants = table.GCForRequestMax(requestMax), []string{mutant}
		}
		err := runMovingCluster(t, 3, configure, func(c *movingCluster) {
			completed, aborted := c.createUpload("k"), c.createUpload("other")
			c.wait(requestMax + 10*time.Second)
			for _, m := range c.Machines {
				m.Node.Jobs().Find("rebalance").Pause()
			}
			c.startMove()
			c.wait(5 * time.Second)

			c.finishUpload(completed, "one", "two")
			c.request("DELETE", aborted, "")
			for _, m := range c.Machines {
				m.Node.Jobs().Find("rebalance").Resume()
			}
			c.awaitMove()
			c.expectContent("k", "onetwo")
		})
		if (err != nil) != (mutant != "") {
			t.Errorf("mutant %q: %v", mutant, err)
		}
	}
}
