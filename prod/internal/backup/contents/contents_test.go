package contents_test

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"granary/core/api/admin/contentapi"
	"granary/core/api/admin/route"
	"granary/core/api/audit"
	"granary/core/s3/auth"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/backup/contents"
	"granary/sim/model/driver"
	"granary/sim/sched"
	"granary/sim/wire"
	"granary/sim/world"
)

// saveObject returns the backup of an object k with the given content.
func (c *cluster) saveObject(content string) savedVersion {
	c.s3("PUT /source", "")
	c.s3("PUT /source/k", content, "X-Granary-Last-Modified: Wed, 01 Jan 2020 00:00:00 GMT")
	return c.save(c.bucket("source")).Versions[0]
}

func TestRestoreIntoRunningCluster(t *testing.T) {
	c := newCluster(t, 1)
	saved := c.saveObject("saved")
	saved.Version.Headers = append(saved.Version.Headers,
		contents.Header{Name: object.HeaderACL, Value: object.ACLPublicRead})

	// A result has the outcome and the history, newest first. "-" is a deletion, and "*" marks the saved date.
	for i, test := range []struct{ steps, missing, replace string }{
		{"", "restored saved*", "restored saved*"},
		{"other -", "restored saved*", "restored saved*"},
		{"saved", "unchanged saved", "unchanged saved"},
		{"other", "kept other", "replaced saved*"},
		{"Enabled", "restored saved*", "restored saved*"},
		{"Enabled other", "kept other", "replaced saved other"},
		{"other Enabled -", "restored saved - other", "restored saved - other"},
		{"other Enabled - Suspended", "kept - other", "replaced saved -"},
		{"Enabled other Suspended -", "restored saved other", "restored saved other"},
	} {
		for j, mode := range []contents.Mode{contents.Missing, contents.Replace} {
			b := c.bucket(fmt.Sprint(mode, "-", i))
			c.s3("PUT /"+b.Name, "")
			for step := range strings.FieldsSeq(test.steps) {
				switch step {
				case "Enabled", "Suspended":
					c.setVersioning(b.Name, step)
				case "-":
					c.s3("DELETE /"+b.Name+"/k", "")
				default:
					c.s3("PUT /"+b.Name+"/k", step)
				}
			}
			got := string(c.restore(b, saved, mode))
			c.restore(b, saved, mode) // changes nothing
			for _, v := range c.save(b).Versions {
				got += " " + string(v.Content) + v.Version.Header(object.HeaderACL)
				if v.Version.Marker {
					got += "-"
				} else if v.Version.Modified.Equal(saved.Version.Modified) {
					got += "*"
				}
			}
			expectEqual(t, fmt.Sprintf("%s after %q", mode, test.steps), []string{test.missing, test.replace}[j], got)
		}
	}

	c.s3("PUT /full", "")
	c.send(driver.Admin, "PUT /v1/buckets/full/quota", `{"quota_bytes":1}`)
	_, err := c.tryRestore(c.bucket("full"), saved, contents.Missing)
	expectCode(t, "insufficient_storage", err)
}

func expectCode(t *testing.T, code string, err error) {
	t.Helper()
	if e, ok := errors.AsType[*route.Error](err); !ok || e.Code != code {
		t.Errorf("got the error %v, want %s", err, code)
	}
}

func TestRestoreKeepsConcurrentWrite(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("backup: a version is restored unconditionally") {
		c := newCluster(t, 1, func(o *world.Options) { o.Sched.Mutants = []string{mutant} })
		saved := c.saveObject(large)
		line, err := saved.Version.EncodeLine()
		c.must(err)
		for _, mode := range []string{"missing", "replace"} {
			c.s3("PUT /"+mode, "")
			if mode == "replace" {
				c.s3("PUT /replace/k", "older")
			}
			m := c.message(driver.Admin, "POST /v1/contents/version?key=k&bucket="+mode+"&mode="+mode,
				string(line)+large)
			m.Stall = 2 * time.Second
			c.run(func(context.Context) error {
				defer c.clients.Go(func() { c.clients.Send(m) })()
				c.clients.Sleep(time.Second)
				_, err := c.clients.Send(c.message(driver.S3, "PUT /"+mode+"/k", "client"))
				return err
			})
			isKept := string(c.s3("GET /"+mode+"/k", "").Body) == "client"
			expectEqual(t, "the client's write survives the mode "+mode, mutant == "", isKept)
		}
	}
}

func TestRepeatedRestoreAddsNothing(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("backup: older versions are restored again") {
		c := newCluster(t, 1)
		for _, name := range []string{"old", "new"} {
			c.s3("PUT /"+name, "")
			c.setVersioning(name, "Enabled")
		}
		for range 3 { // neither their contents nor their dates tell them apart
			c.s3("PUT /old/%00/../%0A%E2%80%A8%20%2B%26", "same")
		}
		saved := c.save(c.bucket("old"))
		c = c.newSuccessor(1, func(o *world.Options) { o.Sched.Mutants = []string{mutant} })
		c.restoreExactly(c.bucket("new"), saved)
		c.restoreExactly(c.bucket("new"), saved)
		copied := c.list(c.bucket("new"))
		expectEqual(t, "there are three versions", mutant == "", len(copied) == 3)
		expectEqual(t, "key", "\x00/../\n\u2028 +&", copied[0].Key)
		c.restore(c.bucket("old"), saved.Versions[0], contents.Missing)
		expectEqual(t, "outcome over an ordinary version", contents.Kept,
			c.restore(c.bucket("old"), saved.Versions[0], contents.Exact))
	}
}

func TestReadsNoticeChanges(t *testing.T) {
	var logged string
	c := newCluster(t, 1, func(o *world.Options) { o.Audit = func(e audit.Entry) { logged = e.Operation } })
	b, before := c.bucket("source"), c.saveObject("same").Version.Entry
	if !strings.Contains(logged, "/v1/contents/version?bucket=source&id=null&key=k") {
		t.Errorf("the audit log ends with %q", logged)
	}
	c.s3("PUT /source/k?tagging", "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>")
	if e := c.list(b)[0]; e.Write != before.Write || e.State == before.State {
		t.Errorf("a new tag has changed %+v to %+v", before, e)
	}
	c.run(func(ctx context.Context) error {
		v, err := b.Stat(ctx, before)
		expectEqual(t, "tags", "a=b", v.Header(object.HeaderTagging))
		return err
	})

	c.putEncrypted("/source/secret")
	c.s3("PUT /source/k", "same")
	c.send(driver.Admin, "PUT /v1/buckets/source/policy", `{"policy":{"Version":"2012-10-17","Statement":[{"Effect":`+
		`"Deny","Principal":"*","Action":"s3:*","Resource":["arn:aws:s3:::source","arn:aws:s3:::source/*"]}]}}`)
	c.expectReadError(b, before, contents.ErrGone)
	c.expectReadError(b, c.list(b)[1], contents.ErrEncrypted)
	c.run(func(ctx context.Context) error {
		_, content, err := b.ReadCurrent(ctx, "k")
		if err != nil {
			return err
		}
		return iotest.TestReader(content, []byte("same"))
	})
	b.ID = "another"
	c.expectReadError(b, before, contents.ErrNoSuchBucket)
}

// putEncrypted writes an empty object with SSE-C, which needs a request that appears to have used TLS.
func (c *cluster) putEncrypted(path string) {
	const ssec = "X-Amz-Server-Side-Encryption-Customer-"
	key, encode := []byte(large[:32]), base64.StdEncoding.EncodeToString
	sum := md5.Sum(key)
	header := http.Header{
		ssec + "Algorithm": {"AES256"},
		ssec + "Key":       {encode(key)},
		ssec + "Key-Md5":   {encode(sum[:])},
	}
	client := c.S3Client(identity.Key{ID: identity.KeyID(c.owner.ID), Secret: c.owner.Secret}, time.Minute)
	c.run(func(context.Context) error {
		request, err := client.Sign(wire.Request{Method: "PUT", Target: path, Host: client.Host, Header: header},
			auth.PayloadHash(auth.Unsigned, [32]byte{}))
		if err != nil {
			return err
		}
		env, handler, _ := c.ServeS3(0)
		response, err := client.Client.Do(env, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.TLS = &tls.ConnectionState{}
			handler.ServeHTTP(w, r)
		}), request, time.Minute)
		if err == nil {
			response.Close()
		}
		return err
	})
}

func (c *cluster) expectReadError(b contents.Bucket, e contents.Entry, want error) {
	c.t.Helper()
	if _, err := c.read(b, e); !errors.Is(err, want) {
		c.t.Errorf("read %s: %v, want %v", e.Key, err, want)
	}
}

// damageRow corrupts the row of a table whose key contains name, on all machines that have it.
func (c *cluster) damageRow(table replica.TableID, name string) {
	for _, m := range c.Machines {
		var key []byte
		m.KV.Reader().Ascend([]byte{rowkey.First}, nil, func(k, _ []byte) bool {
			if len(k) > 3 && replica.TableID(k[3]) == table && bytes.Contains(k, []byte(name)) {
				key = slices.Clone(k)
			}
			return key == nil
		})
		if draw := uint64(77); key != nil {
			m.KV.FlipValueBitFrom(key, func() uint64 { draw ^= 77; return draw }) // this row, and then bit 77
		}
	}
}

func TestRestoreReplacesLostData(t *testing.T) {
	for _, status := range []string{"", "Enabled"} {
		c := newCluster(t, 1)
		b := c.bucket("photos")
		c.s3("PUT /photos", "")
		if status != "" {
			c.setVersioning("photos", status)
		}
		c.s3("PUT /photos/blocks", large)
		c.s3("PUT /photos/content", "a")
		c.s3("PUT /photos/metadata", "b")
		for _, pk := range []string{"a", "b", "c"} {
			c.send(driver.K2V, "PUT /photos/"+pk+"?sort_key=item-"+pk, pk)
		}
		saved := c.save(b)
		disk := c.Machines[0].Disk
		disk.FlipBit(disk.Files()[0], 777)
		c.damageRow(replica.Content, "content")
		c.damageRow(replica.Object, "metadata")
		if status != "" {
			c.damageRow(replica.Version, "metadata")
		}
		c.damageRow(replica.K2VItem, "item-b")

		for _, v := range saved.Versions {
			c.expectReadError(b, v.Version.Entry, contents.ErrLost)
			expectEqual(t, v.Version.Key, contents.Restored, c.restore(b, v, contents.Missing))
			expectEqual(t, v.Version.Key, v.Content, c.s3("GET /photos/"+v.Version.Key, "").Body)
		}
		expectEqual(t, "items", []contents.Item{saved.Items[0], {PK: "b", SK: "item-b", Lost: true}, saved.Items[2]},
			collect(c, b.Items))
		c.restoreItems(b, saved.Items, contents.Missing)
		expectEqual(t, "restored items", saved.Items, collect(c, b.Items))
	}
}

func TestRestoreRejectsBadInput(t *testing.T) {
	c := newCluster(t, 1)
	saved, b := c.saveObject(large), c.bucket("target")
	c.s3("PUT /target", "")
	for _, change := range []func(*contents.Version){
		func(v *contents.Version) { v.Key = "" },
		func(v *contents.Version) { v.Write = "00" },
		func(v *contents.Version) { v.ETag = "<" },
		func(v *contents.Version) { v.Size++ },
		func(v *contents.Version) { v.Size-- },
		func(v *contents.Version) { v.Size = -1 },
		func(v *contents.Version) { v.Modified = time.Time{} },
		func(v *contents.Version) {
			v.Marker = true
			v.Size = 0
			v.ETag = ""
			v.Checksums = nil
			v.Headers = nil
		},
		func(v *contents.Version) { v.Headers = []contents.Header{{Name: "Set-Cookie"}} },
		func(v *contents.Version) { v.Checksums = []contentapi.Checksum{{Algo: "none"}} },
		func(v *contents.Version) { v.Lock.Mode = "COMPLIANCE" },
		func(v *contents.Version) { v.Parts = []contentapi.Part{{Number: 1}} },
		func(v *contents.Version) { v.Parts = []contentapi.Part{{Number: 1}, {Number: 1, Size: v.Size}} },
		func(v *contents.Version) { v.Size, v.Parts = 1, []contentapi.Part{{Number: 1, Size: 1}} },
	} {
		v := saved
		change(&v.Version)
		_, err := c.tryRestore(b, v, contents.Replace)
		expectCode(t, "bad_request", err)
	}
	for _, body := range []string{`[{"pk":"a","sk":"a","values":[null]}]`, `[{"pk":"a","values":[""]}]`, `[`} {
		reply := c.try(driver.Admin, "POST /v1/contents/items?bucket=target&mode=replace", body)
		expectEqual(t, body, http.StatusBadRequest, reply.Status)
	}

	damage := errors.New("the backup is damaged") // as a hash at the end of the content reveals
	err := c.Do(time.Hour, func(ctx context.Context) error {
		_, err := b.Restore(ctx, saved.Version, contents.Missing, func() (io.ReadCloser, error) {
			return io.NopCloser(io.MultiReader(strings.NewReader(large), iotest.ErrReader(damage))), nil
		})
		return err
	})
	if !errors.Is(err, damage) {
		t.Errorf("got %v, want %v", err, damage)
	}
	expectEqual(t, "contents", backup{}, c.save(b))
}

// The node that exports stores no items, and the index has had no time to learn of them.
func TestItems(t *testing.T) {
	c := newCluster(t, 4, func(o *world.Options) { o.Gateways = []string{o.Topology.Nodes[0].Name} })
	b := c.bucket("notes")
	c.s3("PUT /notes", "")
	items := []contents.Item{{PK: "a", SK: "a", Values: [][]byte{nil, {}, {0xff}}}}
	for i := range 1040 { // more than a page of one partition key, and of partition keys
		pk := fmt.Sprint("p", max(i, 1020))
		items = append(items, contents.Item{PK: pk, SK: fmt.Sprintf("%04d", i), Values: [][]byte{{1}}})
	}
	type counts = map[contents.Outcome]int
	expectEqual(t, "outcomes", counts{contents.Restored: len(items)}, c.restoreItems(b, items, contents.Missing))
	expectEqual(t, "items", items, collect(c, b.Items))

	c.send(driver.K2V, "PUT /notes/a?sort_key=a", "newer")
	expectEqual(t, "outcomes", counts{contents.Kept: 1, contents.Unchanged: 1},
		c.restoreItems(b, items[:2], contents.Missing))
	expectEqual(t, "outcomes", counts{contents.Replaced: 1}, c.restoreItems(b, items[:1], contents.Replace))
	values := c.send(driver.K2V, "GET /notes/a?sort_key=a", "", "Accept: application/json").Body
	expectEqual(t, "values", []string{`""`, `"/w=="`, "null"},
		slices.Sorted(strings.SplitSeq(strings.Trim(string(values), "[]\n"), ",")))
}

func TestExactModeNeedsRestoringCluster(t *testing.T) {
	running := newCluster(t, 1)
	saved := running.saveObject("saved")
	restored := running.newSuccessor(1)
	restored.finishRestore()
	for _, c := range []*cluster{running, restored} {
		_, err := c.tryRestore(c.bucket("source"), saved, contents.Exact)
		expectCode(t, "not_restoring", err)
		reply := c.try(driver.Admin, "POST /v1/contents/items?bucket=source&mode=exact", "[]")
		expectEqual(t, "status", http.StatusConflict, reply.Status)
	}
}

func TestReplaceRepairsContent(t *testing.T) {
	c := newCluster(t, 3)
	saved, b := c.saveObject(large), c.bucket("source")
	expectRepair := func(damage string) {
		expectEqual(t, damage, contents.Restored, c.restore(b, saved, contents.Replace))
		expectEqual(t, damage, contents.Unchanged, c.restore(b, saved, contents.Replace))
		expectEqual(t, damage, saved.Content, c.s3("GET /source/k", "").Body)
	}
	c.must(c.Sched.Run(time.Second))
	c.Kill(c.Machines[2])
	for _, m := range c.Machines[:2] {
		for _, file := range m.Disk.Files() {
			m.Disk.FlipBit(file, 777)
		}
	}
	expectRepair("corrupt blocks that are not known to be lost")
	saved.Content[0]++
	expectRepair("other content with the same ETag")
}

func TestListingsContinueAfterLostRows(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		c := newCluster(t, nodes, func(o *world.Options) { o.Sched.TinyLimits = nodes > 1 })
		b := c.bucket("photos")
		c.s3("PUT /photos", "")
		for _, key := range []string{"a", "b-plain", "b-plain%00", "c-null"} {
			c.s3("PUT /photos/"+key, "")
		}
		c.setVersioning("photos", "Enabled")
		for _, key := range []string{"c-null", "d", "d", "e-deleted", "f"} {
			c.s3("PUT /photos/"+key, "")
		}
		c.s3("DELETE /photos/e-deleted", "")
		keys := []string{"item-a", "item-b", "item-c", "item-d", "item-é"}
		if nodes == 1 {
			keys[3] += large[:k2v.KeyMax-len(keys[3])]
		}
		for _, key := range keys {
			c.send(driver.K2V, "PUT /photos/p?sort_key="+auth.EscapeQuery(key), "value")
		}
		c.must(c.Sched.Run(5 * time.Second))
		items := collect(c, b.Items)
		for _, i := range []int{0, 2, 3} {
			c.damageRow(replica.K2VItem, keys[i])
			items[i].Values, items[i].Lost = nil, true
		}
		c.damageRow(replica.Object, "b-plain")
		c.damageRow(replica.Version, "c-null")
		c.damageRow(replica.Version, "e-deleted")

		var got []string
		for _, e := range c.list(b) {
			if e.Lost {
				e.Key += " lost"
			}
			got = append(got, e.Key)
		}
		want := []string{"a", "b-plain lost", "b-plain\x00", "c-null lost", "d", "d", "e-deleted lost", "f"}
		expectEqual(t, "versions", want, got)
		expectEqual(t, "items", items, collect(c, b.Items))
	}
}

// Other numbers of replicas, and a higher limit on values, allow items that this cluster's clients could not write.
func TestRestoreOfLargeItems(t *testing.T) {
	c := newCluster(t, 3)
	c.s3("PUT /notes", "")
	items := []contents.Item{{PK: "a", SK: "large", Values: [][]byte{make([]byte, 1400<<10), make([]byte, 2<<20)}},
		{PK: "a", SK: "many"}}
	for i := range k2v.ValuesMax + 1 {
		items[1].Values = append(items[1].Values, fmt.Appendf(nil, "%04d", i))
	}
	for _, want := range []contents.Outcome{contents.Restored, contents.Unchanged} {
		expectEqual(t, string(want), 2, c.restoreItems(c.bucket("notes"), items, contents.Missing)[want])
	}
}
