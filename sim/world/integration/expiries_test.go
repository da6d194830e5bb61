package integration

import (
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/trashapi"
)

// These tests compare what the admin API reports with what requests get, shortly before and after an expiry that takes
// days. TestSessionLifetimes in core/node does so for sessions.

// skipUntil advances the time, and lets the nodes reconnect.
func (c *client) skipUntil(at time.Time) {
	c.t.Helper()
	c.ok(c.w.SkipTime(at.Sub(c.w.Env.Wall())))
	c.w.mustRun(c.t, 20*time.Second)
}

func TestLinkAndKeyExpireAfterAWeek(t *testing.T) {
	_, c := newBucket(t, 3)
	const week = `"valid_seconds":604800`
	holder := c.withNewKey(week)
	guest := linkGuest{client: c, address: "192.0.2.1"}
	guest.link = answerOf[peopleapi.ShareLink](c, "POST", "/v1/share-links", `{"bucket":"photos",`+week+`}`)
	for _, step := range []struct {
		offset time.Duration
		status int
	}{{-time.Minute, 200}, {0, 403}} {
		c.skipUntil(guest.link.Expires.Add(step.offset))
		guest.sign(step.status, "list", "")
		holder.expect(step.status, "GET", "/", nil)
		key := answerOf[accessapi.Key](c, "GET", "/v1/keys/"+string(holder.key.ID), "")
		link := answerOf[[]peopleapi.ShareLink](c, "GET", "/v1/share-links", "")[0]
		for _, reason := range []string{key.InactiveReason, link.InactiveReason} {
			isDenied := step.status == 403
			if strings.HasSuffix(reason, "has expired") != isDenied || link.Expired != isDenied {
				t.Errorf("with status %d, the reason is %q and the link %+v", step.status, reason, link)
			}
		}
	}
}

func TestOldSecretEndsWithItsOverlap(t *testing.T) {
	_, old := newBucket(t, 3)
	path := "/v1/keys/" + string(old.key.ID)
	rotated, current := answerOf[accessapi.Key](old, "POST", path+"/rotate", `{"overlap_seconds":604800}`), old.from(1)
	current.key.Secret = rotated.Secret
	for _, step := range []struct {
		offset time.Duration
		status int
	}{{-time.Minute, 200}, {0, 403}} {
		old.skipUntil(rotated.OldSecretExpires.Add(step.offset))
		old.expect(step.status, "GET", "/photos", nil)
		current.expect(200, "GET", "/photos", nil)
		until := answerOf[accessapi.Key](old, "GET", path, "").OldSecretExpires
		if until.IsZero() != (step.status == 403) {
			t.Errorf("the old secret gets status %d, and is reported as valid until %v", step.status, until)
		}
	}
}

// TestLockedBucketResistsItsKey makes the requests with which the console locks a bucket.
func TestLockedBucketResistsItsKey(t *testing.T) {
	w, c := newBucket(t, 3)
	c.expect(200, "PUT", "/photos/earlier", nil)
	grant := `{"key":"` + string(c.key.ID) + `",`
	c.change("POST", "buckets/photos/deny", grant+`"owner":true}`)
	c.change("POST", "buckets/photos/deny", grant+`"delete_versions":true}`)
	c.change("PUT", "buckets/photos/object-lock", `{"mode":"governance","days":30,"confirm":true}`)
	w.mustRun(t, time.Second)
	version, end := c.putVersion("backup", "content"), w.Env.Wall().AddDate(0, 0, 30)

	c.do("PUT", "/photos", nil) // creating one's own bucket again must not bring back the owner permission
	for _, attempt := range [][3]string{
		{"DELETE", version}, {"DELETE", "/photos/earlier?versionId=null"},
		{"DELETE", "/photos?policy"}, {"DELETE", "/photos"},
		{"PUT", "/photos?object-lock", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>" +
			"</ObjectLockConfiguration>"},
		{"PUT", strings.Replace(version, "?", "?retention&", 1), "<Retention/>"},
		{"PUT", "/photos?lifecycle", "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration>" +
			"<Days>1</Days></Expiration></Rule></LifecycleConfiguration>"},
	} {
		a := c.do(attempt[0], attempt[1], []byte(attempt[2]), "X-Amz-Bypass-Governance-Retention", "true")
		if a.Code != 403 {
			t.Errorf("%s %s: status %d, want 403: %s", attempt[0], attempt[1], a.Code, a.Body)
		}
	}

	// A key that may delete versions has to wait for the end of the retention.
	cleaner := c.withNewKey("")
	c.change("POST", "buckets/photos/allow", `{"key":"`+string(cleaner.key.ID)+`","write":true}`)
	c.skipUntil(end.Add(-time.Hour))
	cleaner.expect(403, "DELETE", version, nil)
	c.skipUntil(end.Add(time.Hour))
	c.expect(403, "DELETE", version, nil)
	cleaner.expect(204, "DELETE", version, nil)
}

func TestTrashKeepsFilesForItsDays(t *testing.T) {
	w, c := newBucket(t, 3)
	c.change("POST", "identities", `{"id":"user/anna"}`)
	c.change("POST", "places", `{"owner":"user/anna","quota_bytes":1000000}`)
	anna := c.withNewKey(`"user":"anna"`)
	anna.expect(200, "PUT", "/anna/letter", []byte("content"))
	anna.expect(204, "DELETE", "/anna/letter", nil)
	end := w.Env.Wall().AddDate(0, 0, 30)

	// As in S3, an expiry is rounded up to the next midnight.
	for want, at := range []time.Time{end.Add(-time.Minute), end.AddDate(0, 0, 1)} {
		c.skipUntil(at)
		c.startAdminAPIs()
		c.change("POST", "buckets/anna/lifecycle/run", "")
		w.mustRun(t, 10*time.Second)
		if files := answerOf[trashapi.TrashPage](c, "GET", "/v1/buckets/anna/trash", "").Files; len(files) != 1-want {
			t.Errorf("%v after the trash's 30 days, it has %+v", at.Sub(end), files)
		}
	}
}
