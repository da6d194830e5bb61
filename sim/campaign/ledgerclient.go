package campaign

import (
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/sim/outside"
	"granary/sim/wire"
	"granary/sim/world"
)

// ledgerPartition is the partition key of the ledger topic's items.
const ledgerPartition = "items"

// sourceState is the last observed content of the source of the ledger topic.
type sourceState struct {
	bucket   bucket.Bucket
	versions []sourceVersion // those of each key oldest first
}

// sourceVersion is a version, a delete marker or a K2V item of the source.
type sourceVersion struct {
	key, id  string
	content  string // empty for a delete marker
	date     int64  // in Unix seconds
	current  bool
	imported bool // it has an explicit date
}

func isItem(key string) bool { return strings.HasPrefix(key, outside.ItemPrefix) }

// isNull reports whether a write or deletion without versioning destroys v.
func (v sourceVersion) isNull() bool { return v.id == "" || v.id == object.NullVersion }

func (s *sourceState) filter(keep func(sourceVersion) bool) []sourceVersion {
	return slices.DeleteFunc(slices.Clone(s.versions), func(v sourceVersion) bool { return !keep(v) })
}

func (s *sourceState) history(key string) []sourceVersion {
	return s.filter(func(v sourceVersion) bool { return v.key == key })
}

func (s *sourceState) has(content string) bool {
	return slices.ContainsFunc(s.versions, func(v sourceVersion) bool { return v.content == content })
}

// currentContent returns the content that a key serves, or "".
func (s *sourceState) currentContent(key string) string {
	if all := s.history(key); len(all) > 0 {
		return all[len(all)-1].content
	}
	return ""
}

func etagOf(content string) string { return fmt.Sprintf("%x", md5.Sum([]byte(content))) }

// onSource runs f as a task of the first machine, with the source bucket.
func (lr *ledgerRun) onSource(f func(context.Context, *world.Machine, bucket.Bucket) error) error {
	return lr.w.WithBucket(lr.sourceName(), func(ctx context.Context, _ *bucket.Store, b bucket.Bucket) error {
		return f(ctx, lr.w.Machines[0], b)
	})
}

func (lr *ledgerRun) itemClient() *client.Client {
	return &client.Client{
		HTTP:     lr.w.K2VHTTPClient(0),
		Endpoint: "http://sim",
		Bucket:   lr.sourceName(),
		Region:   world.Region,
		Key:      auth.KeyID(lr.key.ID),
		Secret:   auth.Secret(lr.key.Secret),
		Now:      lr.w.Env.Wall,
	}
}

// readSource lists the versions and items of the source.
func (lr *ledgerRun) readSource() (s sourceState, err error) {
	err = lr.onSource(func(ctx context.Context, m *world.Machine, b bucket.Bucket) (err error) {
		s.bucket = b
		for page := (object.VersionsPage{Truncated: true}); page.Truncated && err == nil; {
			page, err = m.Node.Objects().Lister().ListVersions(ctx, b.ID,
				object.VersionsQuery{KeyMarker: page.NextKey, VersionMarker: page.NextVersion, Max: object.PageMax})
			for _, v := range page.Versions {
				s.versions = append(s.versions, sourceVersion{
					key:      string(v.Key),
					id:       v.Version,
					current:  v.Latest,
					content:  lr.contents[v.ETag],
					date:     v.Modified.Unix(),
					imported: !v.Modified.Equal(v.Written),
				})
			}
		}
		return err
	})
	slices.Reverse(s.versions)
	if err != nil || !lr.Items {
		return s, err
	}

	err = lr.w.Do(phaseTimeout, func(ctx context.Context) error {
		for start, more := "", true; more; more = start != "" {
			items, next, err := lr.itemClient().ReadPage(ctx, ledgerPartition, start)
			if err != nil {
				return err
			}
			start = next
			for _, item := range items {
				for _, value := range item.LiveValues() {
					s.versions = append(s.versions,
						sourceVersion{key: outside.ItemPrefix + item.SortKey, content: string(value), current: true})
				}
			}
		}
		return nil
	})
	return s, err
}

// observeSource reads the source, and tells the ledger what it has and what the lifecycle rule may now destroy.
func (lr *ledgerRun) observeSource() error {
	now, err := lr.readSource()
	if err != nil {
		return fmt.Errorf("read the source: %w", err)
	}
	var contents []string
	for _, v := range now.filter(func(v sourceVersion) bool { return v.content != "" }) {
		contents = append(contents, v.content)
		if v.isNull() && !slices.Contains(lr.wereNull[v.key], v.content) {
			lr.wereNull[v.key] = append(lr.wereNull[v.key], v.content)
		}
		if now.bucket.Versioning == bucket.Unversioned {
			lr.unaligned[namedContent{v.key, v.content}] = true
		}
	}
	lr.w.Env.Sometimes("a rule expired a content", slices.ContainsFunc(lr.source.versions, func(v sourceVersion) bool {
		return v.content != "" && lr.isExpiring(v) && !slices.Contains(contents, v.content)
	}))

	lr.source = now
	lr.ledger.ObserveSource(contents)
	lr.announce(func(sourceVersion) bool { return false }, "", "")
	return nil
}

// isExpiring reports whether the lifecycle rule names a version.
func (lr *ledgerRun) isExpiring(v sourceVersion) bool {
	return (lr.hasRule || lr.w.Sched.Now() < lr.ruleEnd) && v.key == ledgerKeys[0] && !v.current
}

// alignsVersions reports whether the replica must have the same versions as the source, and not just the same objects.
// The contents in lr.unaligned are exempt: they date from before versioning, or differed after a recovery.
func (lr *ledgerRun) alignsVersions() bool {
	return lr.ReplicaVersioned && lr.source.bucket.Versioning != bucket.Unversioned
}

// announce tells the ledger of a request before it is sent. By the rules of S3, the request destroys some versions,
// hides the current object of one key, and gives one content a new name. hidden and copied may be empty.
func (lr *ledgerRun) announce(destroys func(sourceVersion) bool, hidden, copied string) {
	for _, v := range lr.source.versions {
		if v.content == "" || v.content == copied {
			continue
		}
		left := lr.source.filter(func(o sourceVersion) bool {
			return o.content == v.content && !destroys(o) && !lr.isExpiring(o)
		})
		staysCurrent := slices.ContainsFunc(left, func(o sourceVersion) bool { return o.current && o.key != hidden })
		if len(left) == 0 {
			lr.ledger.Release(v.content)
		} else if !staysCurrent && !lr.ReplicaVersioned {
			lr.ledger.ExcuseReplica(v.content)
		}
	}
}

// announceWrite is announce for a request that writes a key or deletes it without a version ID.
func (lr *ledgerRun) announceWrite(key, copied string) {
	replacesNull := lr.source.bucket.Versioning != bucket.Versioned || isItem(key)
	lr.announce(func(v sourceVersion) bool { return v.key == key && v.isNull() && replacesNull }, key, copied)
	if replacesNull {
		lr.releaseLostNullVersions(key)
	}
}

// releaseLostNullVersions records that a client is about to replace or delete the null version of a key. A versioned
// replica may hold one that the source has lost, and which the request would otherwise have destroyed.
func (lr *ledgerRun) releaseLostNullVersions(key string) {
	for _, content := range lr.wereNull[key] {
		if lr.ReplicaVersioned && !isItem(key) && !lr.source.has(content) {
			lr.ledger.Release(content)
		}
	}
}

// newContent returns a value that has never been written. There are few sizes, so that sizes alone identify nothing.
func (lr *ledgerRun) newContent(step LedgerStep) string {
	content := fmt.Sprintf("content %03d%s", len(lr.contents), strings.Repeat(".", step.N%2))
	lr.contents[etagOf(content)] = content
	return content
}

// send sends an S3 request to one of the nodes. header holds pairs of names and values.
func (lr *ledgerRun) send(step LedgerStep, method, target, body string, header ...string) error {
	r := wire.Request{Method: method, Target: "/" + lr.sourceName() + "/" + target, Header: http.Header{}}
	for pair := range slices.Chunk(header, 2) {
		if pair[1] != "" {
			r.Header.Set(pair[0], pair[1])
		}
	}
	if body != "" {
		r.Body, r.Length = strings.NewReader(body), int64(len(body))
	}
	return lr.w.Do(phaseTimeout, func(context.Context) error {
		resp, text, err := lr.w.S3Client(lr.key, time.Minute).Fetch(step.N%len(lr.w.Machines), r)
		// A version may have just expired, and a move refuses to destroy an old null version.
		if err == nil && resp.Status/100 != 2 && resp.Status != http.StatusNotFound &&
			!strings.Contains(string(text), "versioning is suspended") {
			err = fmt.Errorf("%s: status %d: %.300s", method, resp.Status, text)
		}
		return err
	})
}

func (lr *ledgerRun) putObject(step LedgerStep) error {
	content := lr.newContent(step)
	lr.unsent[content] = step.Key
	lr.announceWrite(step.Key, "")
	return lr.send(step, http.MethodPut, step.Key, content)
}

func (lr *ledgerRun) deleteObject(step LedgerStep) error {
	lr.announceWrite(step.Key, "")
	return lr.send(step, http.MethodDelete, step.Key, "")
}

func (lr *ledgerRun) deleteVersion(step LedgerStep) error {
	all := lr.source.history(step.Key)
	if len(all) == 0 || lr.Place || lr.source.bucket.Versioning == bucket.Unversioned {
		return nil
	}
	target := all[step.N%len(all)]
	lr.w.Env.Sometimes("an imported version was deleted", target.imported && lr.alignsVersions() && lr.Deletions)
	lr.announce(func(v sourceVersion) bool { return v == target }, step.Key, "")
	if target.isNull() {
		lr.releaseLostNullVersions(step.Key)
	}

	// An older version may become current, which reaches an unversioned replica in no particular order.
	for _, v := range all {
		if !lr.ReplicaVersioned && v.content != "" {
			lr.ledger.ExcuseReplica(v.content)
		}
	}
	return lr.send(step, http.MethodDelete, step.Key+"?versionId="+cmp.Or(target.id, object.NullVersion), "")
}

// renameObject moves an object, or in one case of three copies and deletes it as most clients do.
func (lr *ledgerRun) renameObject(step LedgerStep) error {
	content, from := lr.source.currentContent(step.Key), lr.sourceName()+"/"+step.Key
	if content == "" || step.Key == step.To {
		return nil
	}
	lr.copyTargets[step.To] = true
	if step.N%3 == 0 {
		lr.announceWrite(step.To, content)
		if err := errors.Join(lr.send(step, http.MethodPut, step.To, "", "X-Amz-Copy-Source", from),
			lr.observeSource()); err != nil {
			return err
		}
		return lr.deleteObject(step)
	}

	lr.announceWrite(step.To, content)
	lr.announceWrite(step.Key, content)
	replaced := ""
	if old := lr.source.currentContent(step.To); old != "" {
		replaced = etagOf(old)
	}
	return lr.send(step, http.MethodPut, step.To, "", "X-Amz-Copy-Source", from, "X-Amz-Metadata-Directive", "MOVE",
		"If-Match", replaced)
}

// copyVersion copies any version to another key, or restores it under its own.
func (lr *ledgerRun) copyVersion(step LedgerStep) error {
	all := lr.source.filter(func(v sourceVersion) bool {
		return v.key == step.Key && v.content != "" && (!v.current || step.Key != step.To)
	})
	if len(all) == 0 {
		return nil
	}
	v, from := all[step.N%len(all)], lr.sourceName()+"/"+step.Key
	if !v.current {
		from += "?versionId=" + cmp.Or(v.id, object.NullVersion)
	}
	lr.copyTargets[step.To] = true
	lr.announceWrite(step.To, v.content)
	return lr.send(step, http.MethodPut, step.To, "", "X-Amz-Copy-Source", from)
}

func (lr *ledgerRun) putItem(step LedgerStep) error {
	return lr.writeItem(step.Key, client.Value(lr.newContent(step)))
}

func (lr *ledgerRun) deleteItem(step LedgerStep) error { return lr.writeItem(step.Key, nil) }

func (lr *ledgerRun) writeItem(sk string, value client.Value) error {
	if !lr.Items {
		return nil
	}
	lr.announceWrite(outside.ItemPrefix+sk, string(value))
	return lr.w.Do(phaseTimeout, func(ctx context.Context) error {
		entry := client.Entry{PK: ledgerPartition, SK: sk, Values: []client.Value{value}}
		return lr.itemClient().Replace(ctx, []client.Entry{entry})
	})
}

// changeVersioning suspends versioning if it is enabled, and otherwise enables it.
func (lr *ledgerRun) changeVersioning(LedgerStep) error {
	next := bucket.Versioned
	if lr.Place {
		return nil
	} else if lr.source.bucket.Versioning == bucket.Versioned {
		next = bucket.Suspended
	}
	if err := lr.w.SetVersioning(lr.sourceName(), next); err != nil || next == bucket.Versioned {
		return err
	}
	return lr.awaitSettings()
}

// toggleRule adds or removes a rule that expires the noncurrent versions of the first key.
func (lr *ledgerRun) toggleRule(LedgerStep) error {
	if lr.Place {
		return nil
	}
	lr.hasRule, lr.ruleEnd = !lr.hasRule, lr.w.Sched.Now()+propagationTime
	return errors.Join(lr.observeSource(), lr.applyRule())
}

// applyRule gives the source the lifecycle rule if the operator wants it, and otherwise removes it.
func (lr *ledgerRun) applyRule() error {
	var rules lifecycle.Rules
	if lr.hasRule {
		rules = lifecycle.Rules{{Filter: lifecycle.Filter{Prefix: ledgerKeys[0]}, NoncurrentDays: 1}}
	}
	return lr.onSource(func(ctx context.Context, m *world.Machine, b bucket.Bucket) error {
		return m.Node.Buckets().SetLifecycle(ctx, b, rules)
	})
}
