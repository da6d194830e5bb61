package driver

import (
	"encoding/xml"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"granary/sim/model"
	"granary/sim/model/checker"
)

const (
	// patience is the time for which a healthy cluster may fail to answer a request, or to apply a lifecycle rule. The
	// guide allows about five minutes for an interrupted change of a bucket.
	patience = 10 * time.Minute
	// patiencePause is the interval at which such a request is repeated.
	patiencePause = 5 * time.Second
)

// ReadBack reads the whole state of every bucket. It does not wait for the cluster to be at rest, so it may be called
// before repairs can hide a missing copy. The requests may fail.
func (d *Driver) ReadBack() {
	d.forEachBucket(func(b *bucket) error {
		d.readBucket(b, func(send attempt) bool {
			d.sendWithRetries(send, -d.lastID, 1)
			return true // one failure is no reason to skip the other requests
		})
		return nil
	})
}

// Verify reads the whole state of every bucket at rest, and shows that each still accepts changes. It must be called
// after all faults have ended and the replicas have converged.
//
// It returns an error if the cluster does not answer a request, or does not finish the work of a lifecycle rule.
func (d *Driver) Verify() error {
	// These changes also end any interrupted ones, which could otherwise take effect while the state is read.
	if err := d.forEachBucket(d.rewriteSettings); err != nil {
		return err
	}
	if err := d.forEachBucket(d.settleTrash); err != nil {
		return err
	}
	d.cluster.Sleep(checker.SettingsDelay + time.Second)
	if err := d.forEachBucket(d.awaitExpiration); err != nil {
		return err
	}

	d.atRest = true
	defer func() { d.atRest = false }()
	err := d.forEachBucket(func(b *bucket) error {
		if !d.readBucket(b, d.insist) || !d.probeAll(b) {
			return d.unanswered(b)
		}
		return nil
	})
	if err == nil {
		d.awaitEvents()
	}
	return err
}

// forEachBucket runs f for all buckets at once, and returns one of its errors.
func (d *Driver) forEachBucket(f func(*bucket) error) (err error) {
	var tasks []func()
	for _, b := range d.buckets {
		tasks = append(tasks, d.cluster.Go(func() {
			if failure := f(b); failure != nil {
				err = failure
			}
		}))
	}
	waitAll(tasks)
	return err
}

// insist repeats a request, at each node in turn, until it is answered or the patience has run out.
func (d *Driver) insist(send attempt) (answered bool) {
	for node, deadline := -d.lastID, d.now()+patience; d.now() < deadline; node++ {
		if send(node) {
			return true
		}
		d.cluster.Sleep(patiencePause)
	}
	return false
}

func (d *Driver) unanswered(b *bucket) error {
	for _, op := range slices.Backward(d.history.Ops) {
		if op.Bucket == b.name && op.Outcome != checker.Answered {
			return fmt.Errorf("no answer for %v after all faults had ended: %v", patience, op)
		}
	}
	return fmt.Errorf("no answer about %s for %v after all faults had ended", b.name, patience)
}

// newID returns the invocation of a request that is not a step.
func (d *Driver) newID() int {
	d.cluster.Sleep(time.Microsecond)
	d.lastID--
	return d.lastID
}

// persistence decides how often a request is sent, and reports whether it was answered.
type persistence func(attempt) (answered bool)

// ask sends a request that is not a step.
func (d *Driver) ask(p persistence, r model.Request) (response model.Response, answered bool) {
	id, m := d.newID(), d.encode(&r)
	answered = p(func(node int) bool {
		op := d.send(id, node, r, m)
		response = op.Response
		return op.Outcome == checker.Answered
	})
	return response, answered
}

func (d *Driver) askForListing(p persistence, b *bucket, kind model.Kind) (ops []*checker.Operation, answered bool) {
	id := d.newID()
	answered = p(func(node int) (answered bool) {
		ops, answered = d.list(id, node, b, kind, "", 0)
		return answered
	})
	return ops, answered
}

// readBucket reads the settings, the listings, every key, every version with its tags, every upload and every item.
// It stops at the first request that is not answered.
func (d *Driver) readBucket(b *bucket, p persistence) (answered bool) {
	var listed []*checker.Operation
	for _, kind := range []model.Kind{model.ListObjects, model.ListVersions} {
		if listed, answered = d.askForListing(p, b, kind); !answered {
			return false
		}
	}

	requests := []model.Request{{Kind: model.GetVersioning}, {Kind: model.GetObjectLock}, {Kind: model.GetLifecycle}}
	for _, op := range listed {
		requests = append(requests, model.Request{Kind: model.GetObject, Key: op.Key})
		for _, v := range op.Response.Versions {
			if !v.Marker {
				requests = append(requests, model.Request{Kind: model.GetObject, Key: op.Key, VersionID: v.ID},
					model.Request{Kind: model.GetTagging, Key: op.Key, VersionID: v.ID})
			}
		}
		for _, u := range b.key(op.Key).uploads {
			requests = append(requests, model.Request{Kind: model.ListParts, Key: op.Key, Upload: u.id})
		}
	}

	// Idle time is expensive in a simulation, so several clients share the requests.
	const clients = 8
	var tasks []func()
	for range clients {
		tasks = append(tasks, d.cluster.Go(func() {
			for answered && len(requests) > 0 {
				r := requests[0]
				r.Bucket, requests = b.name, requests[1:]
				_, ok := d.ask(p, r)
				answered = answered && ok
			}
		}))
	}
	waitAll(tasks)
	return answered && d.readItems(b, p)
}

// rewriteSettings creates the bucket if it is missing, writes a key twice to show whether versions are kept as the
// bucket reports, and then sets that versioning state again.
func (d *Driver) rewriteSettings(b *bucket) error {
	if _, ok := d.ask(d.insist, model.Request{Kind: model.CreateBucket, Bucket: b.name}); !ok {
		return d.unanswered(b)
	}
	reported, ok := d.ask(d.insist, model.Request{Kind: model.GetVersioning, Bucket: b.name})
	if !ok {
		return d.unanswered(b)
	}

	b.key("final/a")
	var requests []model.Request
	for range 2 {
		content := d.register(seed{{d.newID(), 100}})
		requests = append(requests, model.Request{Kind: model.PutObject, Key: "final/a", Content: content})
	}
	versioning := model.Enabled
	if reported.Settings.Versioning == model.Suspended {
		versioning = model.Suspended
	}
	requests = append(requests,
		model.Request{Kind: model.PutVersioning, Settings: model.Settings{Versioning: versioning}})
	for _, r := range requests {
		r.Bucket = b.name
		if _, ok := d.ask(d.insist, r); !ok {
			return d.unanswered(b)
		}
	}
	return nil
}

// awaitExpiration waits until the model finds nothing that the bucket's lifecycle rules will remove within a run.
// Only the state at the end is checked, so these requests are not kept in the history.
func (d *Driver) awaitExpiration(b *bucket) error {
	if d.history.Day >= model.Day {
		return nil
	}
	scratch := *d
	scratch.history = &checker.History{}
	limit := patience
	if b.awaitsTrash {
		limit += model.TrashDays * d.history.Day
	}
	for deadline := d.now() + limit; ; d.cluster.Sleep(2 * patiencePause) {
		pending, ok := scratch.findExpiration(b)
		switch {
		case !ok:
			return scratch.unanswered(b)
		case pending == nil:
			return nil
		case d.now() > deadline:
			return fmt.Errorf("the lifecycle rules of %s have not acted for %v: %+v", b.name, limit, *pending)
		}
	}
}

// findExpiration reads the bucket, and returns a step that its rules have yet to take, if there is one.
func (d *Driver) findExpiration(b *bucket) (pending *model.Expiration, answered bool) {
	config, answered := d.ask(d.insist, model.Request{Kind: model.GetLifecycle, Bucket: b.name})
	if b.awaitsTrash && answered {
		var versioning model.Response
		versioning, answered = d.ask(d.insist, model.Request{Kind: model.GetVersioning, Bucket: b.name})
		config.Settings.Trash = versioning.Settings.Trash
	}
	if len(config.Settings.Rules()) == 0 || !answered {
		return nil, answered
	}
	if pending, answered = d.findExpiringUpload(b, config.Settings); pending != nil || !answered {
		return pending, answered
	}

	listed, answered := d.askForListing(d.insist, b, model.ListVersions)
	for _, op := range listed {
		state := model.Bucket{Exists: true, Settings: config.Settings}
		for _, v := range op.Response.Versions {
			v.Key = op.Key
			state.Versions = append(state.Versions, v)
		}
		selects := func(r model.Rule) bool { return model.Rule{Prefix: r.Prefix}.Selects(model.Version{Key: op.Key}) }
		if !slices.ContainsFunc(state.Rules(), selects) {
			continue
		}

		for i, v := range state.Versions {
			r := model.Request{Kind: model.GetObject, Bucket: b.name, Key: v.Key, VersionID: v.ID}
			object, _ := d.ask(d.insist, r)
			r.Kind = model.GetTagging
			tags, _ := d.ask(d.insist, r)
			state.Versions[i].Lock, state.Versions[i].Tags = object.Version.Lock, tags.Version.Tags
		}
		for _, e := range state.Expirations(op.Key, d.history.Day) {
			if e.Due < model.Day {
				return &e, answered
			}
		}
	}
	return nil, answered
}

// findExpiringUpload returns an upload that a rule has yet to abort. The default period counts only if Verify waits for
// the trash anyway, so that most runs also check the parts of open uploads.
func (d *Driver) findExpiringUpload(b *bucket, s model.Settings) (pending *model.Expiration, answered bool) {
	for position := ""; ; {
		var page struct {
			IsTruncated        bool
			NextKeyMarker      string
			NextUploadIDMarker string `xml:"NextUploadIdMarker"`
			Uploads            []struct {
				Key string
				ID  string `xml:"UploadId"`
			} `xml:"Upload"`
		}
		id, m := d.newID(), d.newMessage(http.MethodGet, "/"+b.name+"?uploads"+position)
		answered = d.insist(func(node int) bool {
			reply, _, code := d.exchange(id, node, m)
			return code == "" && xml.Unmarshal(reply.Body, &page) == nil
		})
		for _, u := range page.Uploads {
			if s.Trash || s.UploadDays(u.Key) < model.UploadDaysDefault {
				return &model.Expiration{Version: model.Version{Key: u.Key, ID: u.ID}}, answered
			}
		}
		if !page.IsTruncated {
			return nil, answered
		}
		position = "&key-marker=" + url.QueryEscape(page.NextKeyMarker) +
			"&upload-id-marker=" + url.QueryEscape(page.NextUploadIDMarker)
	}
}
