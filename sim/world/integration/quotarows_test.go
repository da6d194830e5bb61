package integration

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	k2v "granary/core/api/k2v/client"
	"granary/core/store/bucket"
)

// smallQuota is the quota of the tests in this file, in bytes. It holds about a dozen small rows.
const smallQuota = 5000

// withSmallQuota returns a world whose bucket "photos" has smallQuota.
func withSmallQuota(t *testing.T, versioning bucket.Versioning) (*testWorld, *client) {
	w, c := withBucket(t, threeSites(1))
	if versioning != bucket.Unversioned {
		c.ok(w.SetVersioning("photos", versioning))
	}
	answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/quota",
		fmt.Sprintf(`{"quota_bytes":%d}`, smallQuota))
	return w, c
}

// elementText returns the text of the first XML element with this name.
func elementText(a *answer, element string) string {
	_, text, _ := strings.Cut(a.Body.String(), "<"+element+">")
	text, _, _ = strings.Cut(text, "</"+element+">")
	return text
}

// fillQuota repeats a request until the quota denies it, which must happen within the given number of
// requests. The denial must hold at another node, which only knows what the replicas have counted.
func (c *client) fillQuota(requests int, send func(c *client, i int) *answer) {
	c.t.Helper()
	for i := range requests {
		a := send(c, i)
		if c.w.mustRun(c.t, time.Second); elementText(a, "Code") != "QuotaExceeded" {
			if a.Code >= 300 {
				c.t.Fatalf("request %d: status %d: %s", i, a.Code, a.Body)
			}
			continue
		}
		if a = send(c.from(1), i); i == 0 || elementText(a, "Code") != "QuotaExceeded" {
			c.t.Fatalf("request %d was denied; at another node: status %d: %s", i, a.Code, a.Body)
		}
		return
	}
	c.t.Fatalf("%d requests fit into a quota of %d bytes", requests, smallQuota)
}

// sendWithMD5 sends a document that needs a checksum.
func (c *client) sendWithMD5(method, target, body string) *answer {
	sum := md5.Sum([]byte(body))
	return c.do(method, target, []byte(body), "Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
}

// Rows without content count against a quota. Deleting one by its version id is allowed at a full quota, and
// frees its share.
func TestQuotaChargesVersionRows(t *testing.T) {
	for name, send := range map[string]func(*client, int) *answer{
		"empty versions": func(c *client, _ int) *answer { return c.do("PUT", "/photos/k", nil) },
		"delete markers": func(c *client, _ int) *answer { return c.do("DELETE", "/photos/k", nil) },
		"delete markers in batches": func(c *client, _ int) *answer {
			return c.sendWithMD5("POST", "/photos?delete", "<Delete><Object><Key>k</Key></Object></Delete>")
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, c := withSmallQuota(t, bucket.Versioned)
			c.fillQuota(30, send)
			for a := c.do("GET", "/photos?versions", nil); elementText(a, "VersionId") != ""; {
				c.expect(204, "DELETE", "/photos/k?versionId="+elementText(a, "VersionId"), nil)
				a = c.do("GET", "/photos?versions", nil)
			}
			w.mustRun(t, 2*time.Second)
			c.expect(200, "PUT", "/photos/k", content(smallQuota-1000))
		})
	}
}

// Keys, user metadata and tags count with their size, and removing them is allowed at a full quota.
func TestQuotaChargesMetadata(t *testing.T) {
	w, c := withSmallQuota(t, bucket.Unversioned)
	long := strings.Repeat("x", 900)
	put := func(c *client, i int) *answer {
		return c.do("PUT", fmt.Sprint("/photos/", long, i), nil, "X-Amz-Meta-Note", long)
	}
	c.fillQuota(3, put)
	if a := put(c, 0); a.Code != 200 {
		t.Errorf("replacement by an equal object: status %d: %s", a.Code, a.Body)
	}
	tagging := "<Tagging><TagSet>"
	for i := range 5 {
		tagging += fmt.Sprintf("<Tag><Key>%d</Key><Value>%.250s</Value></Tag>", i, long)
	}
	tagging += "</TagSet></Tagging>"
	target := "/photos/" + long + "0?tagging"
	if a := c.sendWithMD5("PUT", target, tagging); elementText(a, "Code") != "QuotaExceeded" {
		t.Errorf("tags at a full quota: status %d: %s", a.Code, a.Body)
	}
	c.expect(204, "DELETE", target, nil)
	c.expect(204, "DELETE", "/photos/"+long+"1", nil)
	w.mustRun(t, 2*time.Second)
	if a := c.sendWithMD5("PUT", target, tagging); a.Code != 200 {
		t.Errorf("tags after a deletion: status %d: %s", a.Code, a.Body)
	}
}

// While versioning is suspended, a deletion that frees the null version is allowed at a full quota.
func TestQuotaAllowsDeletingNullVersion(t *testing.T) {
	_, c := withSmallQuota(t, bucket.Suspended)
	c.expect(200, "PUT", "/photos/large", content(2000))
	c.fillQuota(10, func(c *client, i int) *answer { return c.do("DELETE", fmt.Sprint("/photos/", i), nil) })
	c.expect(204, "DELETE", "/photos/large", nil)
}

// Open uploads and their empty parts count. An abort is allowed at a full quota, and frees all of it.
func TestQuotaChargesUploads(t *testing.T) {
	w, c := withSmallQuota(t, bucket.Unversioned)
	create := func(c *client, _ int) *answer { return c.do("POST", "/photos/k?uploads", nil) }
	upload := "/photos/k?uploadId=" + elementText(create(c, 0), "UploadId")
	c.fillQuota(30, func(c *client, i int) *answer {
		return c.do("PUT", fmt.Sprint(upload, "&partNumber=", i+1), nil)
	})
	c.expect(204, "DELETE", upload, nil)
	w.mustRun(t, 2*time.Second)
	c.expect(200, "PUT", "/photos/k", content(smallQuota-500))
	c.expect(204, "DELETE", "/photos/k", nil)
	w.mustRun(t, 2*time.Second)
	c.fillQuota(40, create)
}

// K2V items share the quota with objects. Every kind of deletion is allowed at a full quota.
func TestQuotaChargesItems(t *testing.T) {
	w, c := withSmallQuota(t, bucket.Unversioned)
	items := k2vClient(w, 0, c.key)
	items.Bucket = "photos"
	run := func(f func(context.Context) error) error {
		defer w.mustRun(t, 3*time.Second) // the index follows within seconds
		return w.Do(time.Minute, f)
	}
	denied := func(err error) bool {
		e, ok := errors.AsType[*k2v.Error](err)
		return ok && e.Code == "QuotaExceeded" && e.Status == 403
	}
	sortKey := func(i int) string { return fmt.Sprint(strings.Repeat("s", 900), i) }
	var token k2v.CausalityToken
	for i := 0; ; i++ {
		err := run(func(ctx context.Context) error {
			seen, err := items.Insert(ctx, "pk", sortKey(i), "", k2v.Value{})
			if i == 0 {
				token = seen
			}
			return err
		})
		if i > 0 && denied(err) {
			break
		} else if err != nil || i == 5 {
			t.Fatalf("empty item %d with a key of 900 bytes: %v", i, err)
		}
	}
	if err := run(func(ctx context.Context) error {
		return items.InsertBatch(ctx, []k2v.BatchWrite{{PK: "pk", SK: sortKey(9), Value: k2v.Value{}}})
	}); !denied(err) {
		t.Errorf("batch at a full quota: %v", err)
	}
	c.from(1).expect(403, "PUT", "/photos/k", content(1000))

	answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/quota", `{"quota_bytes":1}`)
	c.ok(run(func(ctx context.Context) error {
		var deletion k2v.Value
		_, one := items.Insert(ctx, "pk", sortKey(0), token, deletion)
		batch := items.InsertBatch(ctx, []k2v.BatchWrite{{PK: "pk", SK: sortKey(1), Value: deletion}})
		_, all := items.DeleteBatch(ctx, []k2v.DeleteRange{{PK: "pk"}})
		return errors.Join(one, batch, all)
	}))
	if u := answerOf[bucketapi.Bucket](c, "GET", "/v1/buckets/photos", "").Usage; *u != (bucketapi.Usage{}) {
		t.Errorf("usage after deleting all items: %+v", u)
	}
}
