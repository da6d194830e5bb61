package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/statusapi"
	"granary/core/api/admin/trashapi"
	k2v "granary/core/api/k2v/client"
	"granary/core/node"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table/replica"
	"granary/sim/sched"
	"granary/sim/world"
)

// beyondRepairLimit is a size at which a node of smallCapacity refuses the rows of other replicas too.
const beyondRepairLimit = smallCapacity + 64<<20

func (c *client) padMetadata(bytes int64, machines ...*world.Machine) {
	for _, m := range machines {
		m.MetadataPadding = bytes
	}
	c.w.mustRun(c.t, 10*time.Second)
}

func (c *client) itemsOfPhotos() *k2v.Client {
	items := k2vClient(c.w, c.at, c.key)
	items.Bucket = "photos"
	return items
}

// itemsWithReserve returns a client that may use the allowance for values.
func (c *client) itemsWithReserve() *k2v.Client {
	key, err := c.w.MakeMailKey()
	c.ok(err)
	answerOf[any](c, "POST", "/v1/buckets/photos/allow", fmt.Sprintf(`{"key":%q,"write":true}`, key.ID))
	items := k2vClient(c.w, c.at, key)
	items.Bucket, items.UseReserve = "photos", true
	return items
}

// Every way of deleting existing data works when the quota is full, and any number of replicas are out of space.
func TestDeletionsAreNeverRefused(t *testing.T) {
	for full, o := range []world.Options{singleNode(), threeSites(1), threeSites(1), threeSites(1)} {
		t.Run(fmt.Sprint(max(full, 1), " of ", o.Replicas), func(t *testing.T) {
			o.Capacity, o.LifecycleDay = smallCapacity, lifecycle.DayLength(10*time.Second)
			w, c := withBucket(t, o)
			c.ok(w.SetVersioning("photos", bucket.Versioned))
			steps := []func(){c.prepareObjectDeletions(), c.prepareItemDeletions(), c.prepareBucketDeletion(),
				c.prepareTrashDeletion()}
			answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/quota", `{"quota_bytes":1}`)
			c.padMetadata(beyondRepairLimit, w.Machines[:max(full, 1)]...)
			w.mustRun(t, 5*time.Second)
			for _, remove := range steps {
				remove()
			}

			var subjects []string
			for _, warning := range answerOf[statusapi.Status](c, "GET", "/v1/status", "").Warnings {
				if warning.Kind == "space-retained" {
					subjects = append(subjects, warning.Subject)
				}
			}
			if want := []string{"versions", "trash", "garbage"}; !slices.Equal(subjects, want) {
				t.Errorf("the status explains the retention of %q, want %q", subjects, want)
			}
		})
	}
}

// prepareObjectDeletions stores data, and returns a function that deletes it. So do the following functions.
func (c *client) prepareObjectDeletions() func() {
	for _, key := range []string{"plain", "batch", "conditional", "version"} {
		c.store(key, 100)
	}
	c.store("large", 100_000)
	version := c.do("PUT", "/photos/version", []byte("newer")).Header().Get("X-Amz-Version-Id")
	upload := elementText(c.do("POST", "/photos/k?uploads", nil), "UploadId")
	c.expect(200, "PUT", "/photos/k?partNumber=1&uploadId="+upload, content(100))
	return func() {
		marker := c.do("DELETE", "/photos/large", nil).Header().Get("X-Amz-Version-Id")
		for i, a := range []*answer{
			c.do("DELETE", "/photos/plain", nil),
			c.deleteKeys([]string{"batch"}),
			c.do("DELETE", "/photos/conditional", nil, "If-Match", "*"),
			c.do("DELETE", "/photos/version?versionId="+version, nil),
			c.do("DELETE", "/photos/large?versionId="+marker, nil),
			c.do("DELETE", "/photos/k?uploadId="+upload, nil),
			c.do("HEAD", "/photos/large", nil),
		} {
			if a.Code >= 300 || elementText(a, "Code") != "" {
				c.t.Errorf("request %d: status %d: %s", i, a.Code, a.Body)
			}
		}
	}
}

func (c *client) prepareItemDeletions() func() {
	items, tokens := c.itemsOfPhotos(), map[string]k2v.CausalityToken{}
	for _, key := range []string{"concurrent", "concurrent", "conditional", "batch", "range"} {
		c.w.runAsClient(c.t, func(ctx context.Context) error {
			token, err := items.Insert(ctx, "pk", key, "", k2v.Value("value"))
			tokens[key] = max(tokens[key], token) // the second value gets none
			return err
		})
	}
	return func() {
		c.w.runAsClient(c.t, func(ctx context.Context) error {
			_, partial := items.Insert(ctx, "pk", "concurrent", tokens["concurrent"], nil)
			_, conditional := items.InsertIf(ctx, "pk", "conditional", k2v.Condition{Token: tokens["conditional"]}, nil)
			batch := items.InsertBatch(ctx, []k2v.BatchWrite{{PK: "pk", SK: "batch", Token: new(tokens["batch"])}})
			_, rest := items.DeleteBatch(ctx, []k2v.DeleteRange{{PK: "pk"}})
			return errors.Join(partial, conditional, batch, rest)
		})
	}
}

func (c *client) prepareBucketDeletion() func() {
	key, err := c.w.MakeBucket("logs")
	c.ok(err)
	owner := &client{t: c.t, w: c.w, key: key}
	owner.expect(200, "PUT", "/logs/expiring", content(100_000))
	owner.expect(200, "POST", "/logs/k?uploads", nil)
	return func() {
		owner.sendWithMD5("PUT", "/logs?lifecycle", "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>"+
			"<Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>")
		c.w.mustRun(c.t, 90*time.Second)
		owner.expect(204, "DELETE", "/logs", nil)
	}
}

func (c *client) prepareTrashDeletion() func() {
	answerOf[any](c, "POST", "/v1/identities", `{"id":"user/anna"}`)
	answerOf[any](c, "POST", "/v1/places", `{"owner":"user/anna","bucket":"anna"}`)
	answerOf[any](c, "POST", "/v1/buckets/anna/allow", fmt.Sprintf(`{"key":%q,"write":true}`, c.key.ID))
	c.expect(200, "PUT", "/anna/file", content(100_000))
	return func() {
		c.w.runAsClient(c.t, func(ctx context.Context) error { return c.w.RunOn(ctx, c.w.Machines[0], signInAnna) })
		c.expect(204, "DELETE", "/anna/file", nil)
		request := fmt.Sprintf(`{"before":%q}`, c.w.Env.Wall().Add(time.Second).Format(time.RFC3339))
		if got := answerOf[trashapi.EmptiedTrash](c, "POST", "/v1/buckets/anna/trash/empty", request); got.Files != 1 {
			c.t.Errorf("emptying the trash: %+v", got)
		}
	}
}

// signInAnna signs in with an invitation, which also stores a password.
func signInAnna(ctx context.Context, n *node.Node) error {
	options := identity.InviteOptions{Expires: n.Env().Wall().Add(time.Hour)}
	token, err := n.Identities().Invitations.Create(ctx, identity.UserID("anna"), options)
	if err == nil {
		_, err = n.Identities().Invitations.Accept(ctx, token, "seven crates of quinces")
	}
	return err
}

// A replica that is out of space stores nothing of the objects that the others accept. It must still take part in the
// collection that follows their deletion.
func TestFullReplicaRefusesRowsOfNewObjects(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("space: rows without content are always admitted",
		"space: expedited collection does not catch up") {
		w, c := withSmallDisks(t, mutant)
		w.ResumeAntiEntropy()
		c.padMetadata(beyondRepairLimit, w.Machines[2])
		fullStore := w.Machines[2].Node.Tables().Store.KV()
		before, keys := fullStore.Stats().SizeBytes, longKeys("new", 20)
		for i, key := range keys {
			c.store(key, i%2*40_000)
		}
		upload := elementText(c.do("POST", "/photos/k?uploads", nil), "UploadId")
		c.expect(200, "PUT", "/photos/k?partNumber=1&uploadId="+upload, content(40_000))
		w.mustRun(t, time.Minute)
		grown := fullStore.Stats().SizeBytes - before

		c.deleteKeys(keys)
		c.expect(204, "DELETE", "/photos/k?uploadId="+upload, nil)
		c.expediteGC()
		for i := 0; i < 15 && w.Machines[0].Disk.UsedBytes() > 0; i++ {
			w.mustRun(t, time.Minute)
		}
		if left := w.Machines[0].Disk.UsedBytes(); (grown < 10_000 && left == 0) != (mutant == "") {
			t.Errorf("mutant %q: the full replica grew by %d bytes, and %d were not freed", mutant, grown, left)
		}
	}
}

// If only one replica has space, it must not store the refused writes and spread them to the others.
func TestWriteWithoutQuorumOfSpaceStoresNothing(t *testing.T) {
	o := threeSites(1)
	o.Capacity = 100 << 20
	w, c := withBucket(t, o)
	c.padMetadata(100<<20, w.Machines[1:]...)
	w.Machines[0].Node.Tables().StoreLocallyFirstForTest() // like a remote replica, it waits for no other
	c.expect(507, "PUT", "/photos/small", content(100))
	c.expect(404, "GET", "/photos/small", nil)
	if n := c.countAcceptedValues(c.itemsOfPhotos()); n != 0 {
		t.Errorf("%d K2V values were accepted", n)
	}

	items := c.itemsWithReserve()
	c.countAcceptedValues(items)
	store := w.Machines[0].Node.Tables().Store.KV()
	before := store.Stats().SizeBytes
	c.countAcceptedValues(items)
	if grown := store.Stats().SizeBytes - before; grown > 10_000 {
		t.Errorf("refused values took %d bytes", grown)
	}
}

// A replica that has missed a small value must get it, or its partition could not be collected.
func TestFullReplicaCatchesUpOnSmallValues(t *testing.T) {
	w, c := withSmallDisks(t)
	w.ResumeAntiEntropy()
	c.padMetadata(beyondRepairLimit, w.Machines[2])
	w.runAsClient(t, func(ctx context.Context) error {
		_, err := c.itemsOfPhotos().Insert(ctx, "pk", "sk", "", content(100_000))
		return err
	})
	store := w.Machines[2].Node.Tables().Store.KV()
	before := store.Stats().SizeBytes
	c.expediteGC()
	w.mustRun(t, 3*time.Minute)
	if grown := store.Stats().SizeBytes - before; grown < 90_000 {
		t.Errorf("the full replica grew by only %d bytes", grown)
	}
}

// countAcceptedValues writes K2V values of 1 MB until one is refused for lack of space.
func (c *client) countAcceptedValues(items *k2v.Client) (n int) {
	c.w.runAsClient(c.t, func(ctx context.Context) (err error) {
		for ; n < 20; n++ {
			key := fmt.Sprintf("%x", c.w.Env.Secret(8))
			if _, err = items.Insert(ctx, "pk", key, "", make(k2v.Value, 1e6)); err != nil {
				break
			}
		}
		if err != nil && strings.Contains(err.Error(), "InsufficientStorage") {
			return nil
		}
		return err
	})
	return n
}

// Only mail can use up the allowance for values, which does not stop other deletions. An operator can renew it.
func TestReserveAllowanceIsBounded(t *testing.T) {
	o := singleNode()
	o.Capacity = smallCapacity
	w, c := withBucket(t, o)
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.store("k", 100)
	c.padMetadata(beyondRepairLimit, w.Machines...)
	items := c.itemsOfPhotos()
	items.UseReserve = true // ignored for this key
	got := []int{c.countAcceptedValues(items)}
	items = c.itemsWithReserve()
	got = append(got, c.countAcceptedValues(items), c.countAcceptedValues(items))
	c.expect(204, "DELETE", "/photos/k", nil)
	c.expediteGC()
	got = append(got, c.countAcceptedValues(items))
	const n = replica.AllowanceBytes / 1_000_000
	if want := []int{0, n, 0, n}; !slices.Equal(got, want) {
		t.Errorf("accepted %v values, want %v", got, want)
	}
}
