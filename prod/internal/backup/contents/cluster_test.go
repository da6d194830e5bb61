package contents_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/backupapi"
	"granary/core/s3/auth"
	"granary/netsim"
	"granary/prod/internal/backup/contents"
	"granary/sim/model/driver"
	"granary/sim/testtier"
	"granary/sim/world"
)

const blockSize = 16 << 10

// large is content that needs blocks.
var large = strings.Repeat("0123456789a", 4000)

// cluster is a simulated cluster. Its methods run the simulation, and end the test on unexpected errors.
type cluster struct {
	*world.World
	t       *testing.T
	clients *world.Clients
	owner   driver.Credentials

	damageRounds uint64 // makes each call of damageBlocks flip another bit
}

func newCluster(t *testing.T, nodes int, configure ...func(*world.Options)) *cluster {
	testtier.SkipSlow(t, "TestRestoreIntoRunningCluster")
	topology := netsim.UniformTopology("near", nodes, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	o := world.DefaultOptions(1, topology)
	o.Replicas = min(nodes, 3)
	o.BlockSize = blockSize
	o.PartSizeMin = blockSize / 2
	o.Partitions = 16
	for _, f := range configure {
		f(&o)
	}
	w, err := world.New(o)
	c := &cluster{World: w, t: t}
	c.must(err)
	t.Cleanup(w.Close)
	c.must(w.FormCluster())
	c.owner, c.clients = driver.Credentials{ID: "GKOWNER", Secret: "the-secret-of-the-owner"}, w.NewClients()
	if o.RestoredRun == "" {
		c.send(driver.Admin, "POST /v1/keys/import", fmt.Sprintf(`{"id":%q,"secret":%q,"name":"owner",`+
			`"create_buckets":true,"enable_object_lock":true,"set_dates":true}`, c.owner.ID, c.owner.Secret))
	}
	for _, m := range w.Machines { // a simulated node starts its admin API at the first request
		c.must(w.ServeAdmin(m, httptest.NewRecorder(), httptest.NewRequest("GET", "/healthz", nil)))
	}
	return c
}

// newSuccessor returns a cluster that is being restored, and has the keys and the empty buckets of c.
func (c *cluster) newSuccessor(nodes int, configure ...func(*world.Options)) *cluster {
	var config backupapi.Backup
	c.must(json.Unmarshal(c.send(driver.Admin, "GET /v1/backup", "").Body, &config))
	to := newCluster(c.t, nodes, append(configure, func(o *world.Options) { o.RestoredRun = "1" })...)
	for _, entry := range config.Entries {
		body, err := json.Marshal(entry)
		c.must(err)
		to.send(driver.Admin, "POST /v1/backup/restore", string(body))
	}
	return to
}

func (c *cluster) finishRestore() {
	c.send(driver.Admin, "POST /v1/backup/finish", "{}")
	c.send(driver.Admin, "POST /v1/merge/confirm", "")
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) run(f func(context.Context) error) {
	c.t.Helper()
	c.must(c.Do(time.Hour, f))
}

func (c *cluster) bucket(name string) contents.Bucket {
	return contents.Bucket{Client: c.AdminClient(c.Machines[0]), Name: name, Sleep: c.Env.Sleep}
}

// message builds a request from a method and a target. Each header has the form "Name: value".
func (c *cluster) message(api driver.API, request, body string, headers ...string) driver.Message {
	m := driver.Message{API: api, Header: http.Header{}, Body: []byte(body)}
	m.Method, m.Target, _ = strings.Cut(request, " ")
	if api != driver.Admin {
		m.Key = c.owner
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		m.Header.Set(name, value)
	}
	return m
}

func (c *cluster) try(api driver.API, request, body string, headers ...string) (reply driver.Reply) {
	c.t.Helper()
	c.run(func(context.Context) (err error) {
		reply, err = c.clients.Send(c.message(api, request, body, headers...))
		return err
	})
	return reply
}

func (c *cluster) send(api driver.API, request, body string, headers ...string) driver.Reply {
	c.t.Helper()
	reply := c.try(api, request, body, headers...)
	if reply.Status >= 300 {
		c.t.Fatalf("%s: %d %s", request, reply.Status, reply.Body)
	}
	return reply
}

func (c *cluster) s3(request, body string, headers ...string) driver.Reply {
	c.t.Helper()
	return c.send(driver.S3, request, body, headers...)
}

func (c *cluster) setVersioning(bucket, status string) {
	c.s3("PUT /"+bucket+"?versioning",
		"<VersioningConfiguration><Status>"+status+"</Status></VersioningConfiguration>")
}

// listedVersion is an element of the response to ListObjectVersions.
type listedVersion struct {
	XMLName        xml.Name
	Key, VersionId string
	XML            string `xml:",innerxml"`
}

func (v listedVersion) target(bucket string) string {
	return "/" + bucket + "/" + auth.EscapePath(v.Key) + "?versionId=" + v.VersionId
}

func (c *cluster) listWithS3(bucket string) (all []listedVersion) {
	for from := ""; ; {
		var page struct {
			IsTruncated                        bool
			NextKeyMarker, NextVersionIdMarker string
			Elements                           []listedVersion `xml:",any"`
		}
		c.must(xml.Unmarshal(c.s3("GET /"+bucket+"?versions"+from, "").Body, &page))
		all = append(all, slices.DeleteFunc(page.Elements, func(v listedVersion) bool { return v.Key == "" })...)
		if !page.IsTruncated {
			return all
		}
		from = "&key-marker=" + auth.EscapeQuery(page.NextKeyMarker) + "&version-id-marker=" + page.NextVersionIdMarker
	}
}

var identifiers = regexp.MustCompile(`<VersionId>[^<]{5,}|<FormerVersionId>[^<]*|<Owner>.*</Owner>`)

// describeWithS3 returns everything that S3 shows of a bucket's versions, except for their IDs.
func (c *cluster) describeWithS3(bucket string) (lines []string) {
	for _, v := range c.listWithS3(bucket) {
		lines = append(lines, v.XMLName.Local+identifiers.ReplaceAllString(v.XML, ""))
		if v.XMLName.Local == "DeleteMarker" {
			continue
		}
		get := "GET " + v.target(bucket)
		reply := c.s3(get, "", "X-Amz-Checksum-Mode: ENABLED")
		for _, name := range []string{"Date", "X-Amz-Request-Id", "X-Amz-Id-2", "X-Amz-Version-Id", "X-Amz-Expiration",
			"X-Granary-Last-Modified", "X-Granary-Date-Restored"} {
			reply.Header.Del(name)
		}
		lines = append(lines, fmt.Sprintf("%x %v", sha256.Sum256(reply.Body), reply.Header),
			string(c.s3(get+"&tagging", "").Body),
			string(c.s3(get+"&attributes", "", "X-Amz-Object-Attributes: ObjectParts,Checksum").Body))
	}
	return lines
}

// backup holds the contents of a bucket.
type backup struct {
	Versions []savedVersion
	Items    []contents.Item
}

type savedVersion struct {
	Version contents.Version
	Content []byte
}

func (v savedVersion) open() (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(v.Content)), nil
}

func collect[T any](c *cluster, list func(context.Context) iter.Seq2[T, error]) (all []T) {
	c.run(func(ctx context.Context) error {
		for element, err := range list(ctx) {
			if err != nil {
				return err
			}
			all = append(all, element)
		}
		return nil
	})
	return all
}

func (c *cluster) list(b contents.Bucket) []contents.Entry {
	return collect(c, func(ctx context.Context) iter.Seq2[contents.Entry, error] { return b.List(ctx, "") })
}

func (c *cluster) read(b contents.Bucket, e contents.Entry) (saved savedVersion, err error) {
	err = c.Do(time.Hour, func(ctx context.Context) error {
		v, content, err := b.Read(ctx, e)
		if err != nil {
			return err
		}
		defer content.Close()
		saved.Version = v
		saved.Content, err = io.ReadAll(content)
		return err
	})
	return saved, err
}

// save reads a bucket, and passes it through JSON as a backup does.
func (c *cluster) save(b contents.Bucket) (decoded backup) {
	saved := backup{Items: collect(c, b.Items)}
	for _, e := range c.list(b) {
		v, err := c.read(b, e)
		c.must(err)
		expectEqual(c.t, "the listed and the read entry", e, v.Version.Entry)
		saved.Versions = append(saved.Versions, v)
	}
	raw, err := json.Marshal(saved)
	c.must(err)
	c.must(json.Unmarshal(raw, &decoded))
	return decoded
}

func (c *cluster) tryRestore(b contents.Bucket, v savedVersion, mode contents.Mode) (r contents.Result, err error) {
	err = c.Do(time.Hour, func(ctx context.Context) (err error) {
		r, err = b.Restore(ctx, v.Version, mode, v.open)
		return err
	})
	return r, err
}

func (c *cluster) restore(b contents.Bucket, v savedVersion, mode contents.Mode) contents.Outcome {
	c.t.Helper()
	result, err := c.tryRestore(b, v, mode)
	c.must(err)
	return result.Outcome
}

func (c *cluster) restoreItems(b contents.Bucket, items []contents.Item, mode contents.Mode) (
	outcomes map[contents.Outcome]int) {
	c.run(func(ctx context.Context) (err error) {
		outcomes, err = b.RestoreItems(ctx, func(yield func(contents.Item, error) bool) {
			slices.Values(items)(func(item contents.Item) bool { return yield(item, nil) })
		}, mode)
		return err
	})
	return outcomes
}

func (c *cluster) restoreExactly(b contents.Bucket, saved backup) {
	for _, v := range slices.Backward(saved.Versions) {
		c.restore(b, v, contents.Exact)
	}
	c.restoreItems(b, saved.Items, contents.Exact)
}
