package s3_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/statusapi"
	"granary/core/api/admin/trashapi"
	"granary/sim/sched"
)

func (c *placeCluster) setQuota(bytes int64) {
	c.callAdmin(200, byOperator, "PUT", "/v1/buckets/family/quota", bucketapi.SetQuotaRequest{Bytes: &bytes}, nil)
	c.sleep(time.Second)
}

// charges returns the usage of the shared place's quota and allowance, on which all reports must agree.
func (c *placeCluster) charges() (files, trash int64) {
	c.t.Helper()
	c.sleep(2 * time.Second)
	var b bucketapi.Bucket
	var mine []peopleapi.MyUsage
	var report statusapi.UsageReport
	c.callAdmin(200, byOperator, "GET", "/v1/buckets/family", "", &b)
	c.callAdmin(200, c.session, "GET", "/v1/my/usage", "", &mine)
	c.callAdmin(200, byOperator, "GET", "/v1/usage", "", &report)
	files, trash = b.Usage.ChargedBytes, *b.Usage.TrashBytes
	if m, r := mine[1], report.Buckets[0]; m.Bytes != files || *m.TrashBytes != trash || r.Bytes != files ||
		r.TrashBytes != trash || (trash >= r.Quota.Bytes && r.FreeBytes != 0) {
		c.t.Errorf("the reports differ: %+v, %+v, %+v", b.Usage, m, r)
	}
	return files, trash
}

// expectRefusal checks that a request fails with QuotaExceeded, and that the message contains text.
func (c *placeCluster) expectRefusal(text string, q placeRequest) {
	c.t.Helper()
	if got := c.expect(403, q).Body.String(); !strings.Contains(got, "QuotaExceeded") || !strings.Contains(got, text) {
		c.t.Errorf("%s %s: got %s, want %q", q.method, q.target, got, text)
	}
}

func (c *placeCluster) emptyTrash() {
	c.sleep(time.Second)
	c.callAdmin(200, byOperator, "POST", "/v1/buckets/family/trash/empty",
		trashapi.EmptyTrashRequest{Before: c.Env.Wall()}, nil)
}

func uploadRequest(key string, size int) placeRequest {
	return placeRequest{method: "PUT", target: "/family/" + key, body: strings.Repeat("x", size)}
}

// The console reads the usage once after a change, so a cached value would stay on the page.
func TestMyUsageShowsLatestChange(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		var before, after []peopleapi.MyUsage
		c.callAdmin(200, c.session, "GET", "/v1/my/usage", "", &before)
		c.expect(200, uploadRequest("a", 100))
		c.callAdmin(200, c.session, "GET", "/v1/my/usage", "", &after)
		if after[1].Bytes < before[1].Bytes+100 {
			c.t.Errorf("the usage goes from %d to %d bytes", before[1].Bytes, after[1].Bytes)
		}
	})
}

// With room for one more file, an app can rename all files or change their dates by copying, however small they are.
func TestAllowanceAdmitsCopiesOfAllFiles(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		const count = 10
		for _, size := range []int{0, 10_000} {
			c.setQuota(1 << 20)
			for i := range count {
				c.expect(200, uploadRequest(fmt.Sprint("old/", i), size))
			}
			files, _ := c.charges()
			c.setQuota(files + files/count + 500)

			for i := range count {
				c.expect(200, placeRequest{
					method: "PUT",
					target: fmt.Sprint("/family/new/", i),
					header: []string{"X-Amz-Copy-Source", fmt.Sprint("/family/old/", i)},
				})
				c.remove(fmt.Sprint("old/", i))
			}
			if now, trash := c.charges(); now < files || trash > files || trash < int64(count*size) {
				c.t.Errorf("renaming %d bytes leaves %d in files and %d in the trash", files, now, trash)
			}
			c.emptyTrash()

			for i := range count {
				path := fmt.Sprint("/family/new/", i)
				c.expect(200, placeRequest{
					method: "PUT",
					target: path,
					header: []string{"X-Amz-Copy-Source", path, "X-Amz-Metadata-Directive", "REPLACE"},
				})
			}
			for i := range count {
				c.remove(fmt.Sprint("new/", i))
			}
			c.emptyTrash()
			if files, trash := c.charges(); files != 0 || trash != 0 {
				c.t.Errorf("an empty place has %d bytes in files and %d in the trash", files, trash)
			}
		}
	})
}

// A full trash evicts nothing and refuses uploads, but still allows renaming, deleting and restoring.
func TestTrashInFullPlace(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		old, current := strings.Repeat("1", 40_000), strings.Repeat("2", 40_000)
		c.setQuota(50_000)
		c.put("a", old)
		c.put("a", current)
		c.expectRefusal("the quota of bucket family", uploadRequest("b", 10_000))
		c.expectRefusal("the quota of bucket family", moveRequest("/family/a", "/family/b/")) // it keeps its source
		c.expectRefusal("the trash of place family is too full", uploadRequest("a", 40_000))
		c.put("small", "small")

		c.remove("a")
		c.charges()
		c.expectRefusal("the trash of place family is full", uploadRequest("b", 1))
		c.expectRefusal("the trash of place family is full", placeRequest{method: "POST", target: "/family/b?uploads"})
		c.expect(200, moveRequest("/family/small", "/family/renamed"))
		c.remove("renamed")

		// The deletion of a missing key succeeds, and adds no marker.
		versions := len(c.listVersions())
		c.remove("missing")
		result := c.expect(200, placeRequest{
			method: "POST",
			target: "/family?delete",
			body:   "<Delete><Object><Key>missing</Key></Object></Delete>",
		}).Body.String()
		if n := len(c.listVersions()); n != versions || !strings.Contains(result, "<Deleted>") {
			t.Errorf("deleting a missing key added %d versions: %s", n-versions, result)
		}

		files := c.expectTrash("a a~ renamed")
		for i, want := range []string{current, old} {
			if got := c.restore(files[i], true); got != "" {
				t.Error(got)
			}
			c.expectContent("a", want)
		}
		c.expectTrash("a~ renamed")
		c.put("b", "the restoration has made room in the trash")
	})
}

// Restoring ignores the quota and makes room in the trash, but that is no way to exceed twice the quota.
func TestPlaceTakesAtMostTwiceItsQuota(t *testing.T) {
	const limit, size = 50_000, 20_000
	for _, mutant := range sched.MutantsToTest("quota: a place has no total limit") {
		withPlaces(t, 1, mutant, func(c *placeCluster) {
			c.setQuota(limit)
			for _, keys := range []string{"a b", "c d"} {
				for key := range strings.FieldsSeq(keys) {
					c.expect(200, uploadRequest(key, size))
				}
				for key := range strings.FieldsSeq(keys) {
					c.remove(key)
				}
			}
			for _, f := range c.listTrash() {
				c.restore(f, false)
			}
			if files, trash := c.charges(); files < 4*size || trash != 0 {
				t.Errorf("after the restoration, %d bytes are in files and %d in the trash", files, trash)
			}

			// The trash is empty, and an overwrite does not add to the files.
			c.serveS3(0, c.key, false, uploadRequest("a", size))
			if files, trash := c.charges(); (files+trash > 2*limit) != (mutant != "") {
				t.Errorf("mutant %q: %d bytes in files and %d in the trash", mutant, files, trash)
			}
		})
	}
}

// Deleting a file and restoring an older version needs no quota, and leaves a delete marker each time.
func TestRestorationsCannotGrowPlaceWithoutEnd(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		const quota = 5_000
		key := strings.Repeat("k", 500)
		c.put(key, "first")
		c.put(key, "second")
		c.setQuota(quota)

		var refusal string
		for round := 0; round < 40 && refusal == ""; round++ {
			c.remove(key)
			refusal = c.restore(c.listTrash()[1], false)
		}
		if files, trash := c.charges(); files+trash > 4*quota || !strings.Contains(refusal, "too many deletions") {
			t.Errorf("the place takes %d bytes, and the last restoration returned %q", files+trash, refusal)
		}

		// The deleted file can still be restored, and operators can restore any.
		if got := c.restore(c.listTrash()[0], false); got != "" {
			t.Errorf("restoring the deleted file: %s", got)
		}
		var out trashapi.RestoredFiles
		in := trashapi.RestoreFilesRequest{Replace: true, Files: []trashapi.FileVersion{c.listTrash()[0].FileVersion}}
		c.callAdmin(200, byOperator, "POST", "/v1/buckets/family/trash/restore", in, &out)
		if len(out.Failures) > 0 {
			t.Errorf("an operator's restoration: %+v", out.Failures)
		}
	})
}
