package s3

import (
	"context"
	"net/http"

	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// fullObject is the checksum type of an object that was written in one request.
const fullObject = "FULL_OBJECT"

// defaultSum is the default checksum algorithm.
//
// Source: "Checking object integrity in Amazon S3" in the S3 user guide.
const defaultSum = auth.CRC64NVME

// putObject answers PutObject.
func (c *call) putObject() error {
	headers, err := c.newHeaders()
	if err != nil {
		return err
	}
	if err := c.takeLock(); err != nil {
		return err
	}
	body, err := c.content(fullObject)
	if err != nil {
		return err
	}
	if err := c.admitObject(headers, body.size); err != nil {
		return err
	}
	info, err := c.h.objects.Put(c.ctx, &c.bucket, c.key, headers, body.size, body, c.write)
	if err != nil {
		return body.blame(err)
	}
	c.set("Etag", quoted(info.ETag))
	c.tellVersion(info.VersionName)
	c.checksums(info.Checksums)
	c.expiration(&info)
	return c.empty(http.StatusOK)
}

// deleteObject answers DeleteObject. A missing object is an error only under a condition.
func (c *call) deleteObject() error {
	if c.write.Condition.IsSet() && c.version != "" {
		return errVersionCondition()
	}
	release, err := c.admitMarker(c.ctx, c.key, c.version)
	if err != nil {
		return err
	}
	defer release()
	done := c.h.objects.Remove(c.ctx, &c.bucket, []object.Removal{{Key: c.key, Version: c.version,
		Bypass: c.bypasses(c.key, c.version), Condition: c.write.Condition}})[0]
	if done.Err != nil {
		if f := classify(done.Err, true); f.name != "NoSuchKey" || len(c.fields["If-Match"]) > 0 {
			return done.Err
		}
	}
	if done.Marker {
		c.set("X-Amz-Delete-Marker", "true")
	}
	if done.Version != "" {
		c.tellVersion(done.Version)
	}
	return c.empty(http.StatusNoContent)
}

// errVersionCondition refuses a condition on the deletion of a version, whose content never changes.
func errVersionCondition() error {
	return refuse("NotImplemented", "The deletion of a version has no condition: its id says which it is.")
}

// deleteObjects answers DeleteObjects. Keys that are malformed fail alone; an unknown condition on one of
// them fails the whole request.
func (c *call) deleteObjects() error {
	b, err := c.readDocument(deleteMax, digestsRequired)
	if err != nil {
		return err
	}
	list, err := parseDelete(b)
	if err != nil {
		return err
	}
	done := make([]deletion, len(list.objects))
	for i := range list.objects {
		if err := c.mayDelete(&list.objects[i]); err != nil {
			done[i].failure = classify(err, true)
		}
	}
	release := c.admitMarkers(&list, done)
	defer release()
	var plain, conditional []int
	for i := range list.objects {
		switch {
		case done[i].failure != nil:
		case list.objects[i].etag != "":
			conditional = append(conditional, i)
		default:
			plain = append(plain, i)
		}
	}
	c.deletePlain(&list, c.deletable(&list, plain, done), done)
	c.deleteMatching(&list, c.deletable(&list, conditional, done), done)
	c.auditDeletions(&list, done)
	return c.document(func(d *doc) { list.result(d, done) })
}

// auditDeletions tells the audit what became of each object.
func (c *call) auditDeletions(list *deleteList, done []deletion) {
	if c.h.audit == nil {
		return
	}
	e := c.entry()
	e.Batch, e.Received, e.Source = true, 0, ""
	for i, d := range done {
		e.Object, e.Status, e.Error = list.objects[i].key, http.StatusNoContent, ""
		e.Version = list.objects[i].version
		if d.failure != nil {
			e.Status, e.Error = d.failure.status, d.failure.name
		}
		c.h.audit(e)
	}
}

// deletion is what became of an object of a DeleteObjects.
type deletion struct {
	object.Removed
	failure *failure // nil: it is deleted
}

// removal is what the store must delete.
func (c *call) removal(o versionOf) object.Removal {
	r := object.Removal{Key: object.Key(o.key), Version: versionIn(&c.bucket, o.version),
		Condition: object.Condition{ETag: o.etag}}
	r.Bypass = r.Version != "" && c.bypasses(r.Key, r.Version)
	return r
}

// deletePlain deletes the listed objects together. A missing one is no failure.
func (c *call) deletePlain(list *deleteList, which []int, done []deletion) {
	if len(which) == 0 {
		return
	}
	all := make([]object.Removal, len(which))
	for n, i := range which {
		all[n] = c.removal(list.objects[i])
	}
	for n, r := range c.h.objects.Remove(c.ctx, &c.bucket, all) {
		done[which[n]].Removed = r
		if r.Err == nil {
			continue
		}
		if f := classify(r.Err, true); f.name != "NoSuchKey" {
			done[which[n]].failure = f
		}
	}
}

// matchTasks is how many objects of one request are compared and deleted at a time.
const matchTasks = 16

// deleteMatching deletes each listed object that has the given ETag.
func (c *call) deleteMatching(list *deleteList, which []int, done []deletion) {
	_ = rt.Each(c.ctx, c.h.env, "delete object", matchTasks, len(which), func(ctx context.Context,
		n int) error {
		o := list.objects[which[n]]
		r := c.h.objects.Remove(ctx, &c.bucket, []object.Removal{c.removal(o)})[0]
		if done[which[n]].Removed = r; r.Err != nil {
			done[which[n]].failure = classify(r.Err, true)
		}
		return nil
	})
}

// mayDelete checks one object of a DeleteObjects. One with an ETag needs the right to read it, too.
func (c *call) mayDelete(o *versionOf) error {
	if err := checkKey(o.key); err != nil {
		return err
	}
	version := versionIn(&c.bucket, o.version)
	if o.etag != "" {
		if version != "" {
			return errVersionCondition()
		}
		if err := c.allow(&c.bucket, "s3:GetObject", object.Key(o.key)); err != nil {
			return err
		}
	}
	return c.allowVersion(c.op.action, object.Key(o.key), version)
}
