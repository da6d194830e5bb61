package campaign

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	s3client "granary/core/s3/client"
	"granary/core/service/replication"
	"granary/core/store/bucket"
	"granary/sim/check"
	"granary/sim/outside"
	"granary/sim/world"
)

// setDestination is "granary bucket replicate" with a URL. The replica must be healthy for its test.
func (lr *ledgerRun) setDestination(LedgerStep) error {
	clear(lr.faultEnds)
	to := bucket.ReplicationTarget{
		Endpoint:  "http://" + destinationHost,
		Bucket:    "replica",
		Key:       lr.sourceName(),
		Secret:    "secret",
		Deletions: lr.Deletions,
	}
	if lr.Items {
		to.K2VEndpoint = to.Endpoint
	}
	err := lr.onSource(func(ctx context.Context, m *world.Machine, b bucket.Bucket) error {
		return m.Node.Replicator().SetDestination(ctx, b, &to)
	})
	return errors.Join(err, lr.w.Sched.Run(propagationTime)) // the feed is enabled in the background
}

func (lr *ledgerRun) crashNode(step LedgerStep) error {
	m := lr.w.Machines[step.N%len(lr.w.Machines)]
	lr.w.Crash(m)
	if err := lr.w.Sched.Run(step.For); err != nil {
		return err
	}
	lr.w.BootIfDown(m)
	return lr.awaitService()
}

func (lr *ledgerRun) awaitService() error {
	return errors.Join(lr.w.Sched.RunUntil(livenessLimit, lr.w.LayoutSettled), lr.w.Sched.Run(propagationTime))
}

// takeSnapshot takes a snapshot of the first node. Later writes get later dates, by which an import tells them apart.
func (lr *ledgerRun) takeSnapshot(LedgerStep) error {
	snapshot := lr.w.Machines[0].Backup()
	lr.snapshot = &snapshot
	return lr.w.Sched.Run(time.Second)
}

// restoreSnapshot restores the first node. If that is the only one, the operator hesitates and then follows "Confirm a
// recovery" in the guide.
func (lr *ledgerRun) restoreSnapshot(step LedgerStep) error {
	if lr.snapshot == nil {
		return nil
	}
	isOnlyNode := len(lr.w.Machines) == 1
	if isOnlyNode {
		lr.ledger.LoseSource()
	}
	err := errors.Join(lr.w.RestoreSnapshot(lr.w.Machines[0], *lr.snapshot), lr.awaitService())
	if err != nil || !isOnlyNode {
		return err
	}

	if err := errors.Join(lr.observeSource(), lr.wait(step.For)); err != nil {
		return err
	}
	lr.w.Env.Sometimes("a restore left the last copy at the replica", lr.replicaHasLastCopy())
	if !lr.Place {
		lr.w.Env.Sometimes("a restore revived a lifecycle rule", !lr.hasRule && len(lr.source.bucket.Lifecycle) > 0)
		if err := lr.applyRule(); err != nil {
			return err
		}
	}

	if err := lr.importReplica(lr.ReplicaVersioned); err != nil {
		return err
	}
	return errors.Join(lr.w.Do(livenessLimit, lr.w.ConfirmRecovery), lr.setDestination(step))
}

// recoverFromDisaster abandons the source for a new bucket, which stands for a new cluster, and follows "Disaster
// recovery" in the guide. In one case of four, the operator imports only the current versions.
func (lr *ledgerRun) recoverFromDisaster(step LedgerStep) error {
	err := lr.onSource(func(ctx context.Context, m *world.Machine, b bucket.Bucket) error {
		return m.Node.Replicator().SetDestination(ctx, b, nil)
	})
	lr.Versioned = lr.source.bucket.Versioning != bucket.Unversioned
	lr.generation++
	lr.snapshot = nil
	lr.hasRule = false
	lr.source = sourceState{}
	lr.ledger.LoseSource()
	clear(lr.unaligned)
	if err := errors.Join(err, lr.createSource(), lr.observeSource()); err != nil {
		return err
	}

	if err := lr.importReplica(lr.ReplicaVersioned && step.N%4 > 0); err != nil {
		return err
	}
	lr.w.Env.Sometimes("an import left a last copy at the replica", lr.replicaHasLastCopy())
	return lr.setDestination(step)
}

func (lr *ledgerRun) replicaHasLastCopy() bool {
	return slices.ContainsFunc(lr.replica.Versions, func(v outside.Version) bool {
		return v.Content != "" && !lr.source.has(v.Content)
	})
}

// originalDate returns the date that an import gives to a version of the replica, in Unix seconds.
func originalDate(v outside.Version) int64 {
	if date, ok := s3client.OriginalDate(v.Header); ok {
		return date.Unix()
	}
	return v.Modified.Unix()
}

// importReplica stands for "granary import" and "granary k2v import", which are not part of the simulated code.
func (lr *ledgerRun) importReplica(allVersions bool) error {
	if lr.ReplicaVersioned && lr.source.bucket.Versioning != bucket.Versioned {
		if err := errors.Join(lr.changeVersioning(LedgerStep{}), lr.observeSource()); err != nil {
			return err
		}
	}

	for _, key := range ledgerKeys {
		for _, v := range lr.planImport(key, allVersions) {
			method, recorded := http.MethodPut, "X-Amz-Meta-Granary-Version"
			if v.Content == "" {
				method = http.MethodDelete
			}
			lr.announceWrite(key, v.Content)
			err := lr.send(LedgerStep{}, method, key, v.Content, recorded, v.Header.Get(recorded),
				s3client.HeaderModified, time.Unix(originalDate(v), 0).UTC().Format(http.TimeFormat))
			if err = errors.Join(err, lr.observeSource()); err != nil {
				return err
			}
		}
		for _, item := range lr.replica.History(outside.ItemPrefix + key) {
			if err := errors.Join(lr.writeItem(key, client.Value(item.Content)), lr.observeSource()); err != nil {
				return err
			}
		}
	}

	// Versions can only be appended, so neither side can fill the gaps that remain in its history.
	for _, c := range lr.listNamedContents() {
		if source, replica := lr.datesOf(c); !slices.Equal(source, replica) {
			lr.unaligned[c] = true
		}
	}
	return nil
}

// planImport returns the versions of a key that an import appends to the source, by invariants 3 and 4 of the importer.
func (lr *ledgerRun) planImport(key string, allVersions bool) []outside.Version {
	from, to := lr.replica.History(key), lr.source.history(key)
	if !allVersions {
		from = slices.DeleteFunc(from[max(len(from)-1, 0):], func(v outside.Version) bool { return v.Content == "" })
		to = slices.DeleteFunc(to[max(len(to)-1, 0):], func(v sourceVersion) bool { return v.content == "" })
	}
	isCopy := func(f outside.Version, t sourceVersion) bool {
		return f.Content == t.content && (!t.imported || originalDate(f) == t.date)
	}

	missing := from
	for n, f := range from {
		if i := slices.IndexFunc(to, func(t sourceVersion) bool { return isCopy(f, t) }); i >= 0 {
			missing, to = from[n+1:], to[i+1:]
		}
	}
	if len(from) == 0 || len(to) == 0 {
		return missing
	}

	last, current := from[len(from)-1], to[len(to)-1]
	switch {
	case isCopy(last, current):
	case !current.imported && current.date >= originalDate(last):
		return nil
	case len(missing) == 0:
		return from[len(from)-1:]
	}
	return missing
}

// listNamedContents returns the contents of the objects on either side, with their keys. It may repeat them.
func (lr *ledgerRun) listNamedContents() (all []namedContent) {
	for _, v := range lr.source.versions {
		all = append(all, namedContent{v.key, v.content})
	}
	for _, v := range lr.replica.Versions {
		all = append(all, namedContent{v.Key, v.Content})
	}
	return slices.DeleteFunc(all, func(c namedContent) bool { return c.content == "" || isItem(c.key) })
}

// datesOf returns the sorted dates of the versions that have a content, on either side.
func (lr *ledgerRun) datesOf(c namedContent) (source, replica []int64) {
	for _, v := range lr.source.history(c.key) {
		if v.content == c.content {
			source = append(source, v.date)
		}
	}
	for _, v := range lr.replica.History(c.key) {
		if v.Content == c.content {
			replica = append(replica, originalDate(v))
		}
	}
	slices.Sort(source)
	slices.Sort(replica)
	return source, replica
}

// awaitAgreement heals the replica, and requires that the backlog empties and both sides then agree.
func (lr *ledgerRun) awaitAgreement(LedgerStep) error {
	clear(lr.faultEnds)
	var differences []string
	for deadline := lr.w.Sched.Now() + agreementLimit; lr.w.Sched.Now() < deadline; {
		status, err := lr.replicationStatus()
		if err = errors.Join(err, lr.observeSource()); err != nil || len(lr.ledger.Violations) > 0 {
			return err
		}
		lr.w.Env.Sometimes("a rename waited for its copy", strings.Contains(fmt.Sprint(status), "the deletion waits"))

		differences = lr.compareSides()
		if status.Backlog > lr.countGaps(status) || status.Backfilling || status.Error != "" {
			differences = append(differences, fmt.Sprintf("the status is %+v", status))
		}
		if len(differences) == 0 {
			clear(lr.copyTargets)
			lr.protectReplicatedContents()
			return nil
		}
		if err := lr.w.Sched.Run(convergenceInterval); err != nil {
			return err
		}
	}
	slices.Sort(differences)
	lr.report(check.ReplicaDiffers, "%s", strings.Join(slices.Compact(differences), "; "))
	return nil
}

// countGaps returns the number of changes that may stay in the backlog, because the status reports that the replica
// lacks an old version which a restore has brought back.
func (lr *ledgerRun) countGaps(status replication.Status) (n int64) {
	for _, v := range lr.source.versions {
		c := namedContent{v.key, v.content}
		source, replica := lr.datesOf(c)
		isReported := slices.ContainsFunc(status.Pending, func(p replication.PendingKey) bool {
			return string(p.Key) == v.key && strings.Contains(p.Error, "a newer one was replicated first")
		})

		// The replica can have an object from before versioning twice, and an import then adds the second copy to the
		// source. Both of its versions there match the same one at the replica.
		isDuplicate := v.imported && slices.ContainsFunc(lr.source.history(v.key), func(o sourceVersion) bool {
			return o.isNull() && o.content == v.content && o.date == v.date
		})
		if isReported && !v.current && lr.unaligned[c] && (isDuplicate || !slices.Equal(source, replica)) {
			n++
		}
	}
	return n
}

func (lr *ledgerRun) replicationStatus() (status replication.Status, err error) {
	err = lr.onSource(func(ctx context.Context, m *world.Machine, b bucket.Bucket) (err error) {
		status, err = m.Node.Replicator().Status(ctx, b.ID)
		return err
	})
	return status, err
}

// compareSides describes the differences between the source and the replica that the guide does not allow.
func (lr *ledgerRun) compareSides() (differences []string) {
	hasOtherHistory := map[string]bool{}
	for _, c := range lr.listNamedContents() {
		if !lr.alignsVersions() {
			break
		}
		source, replica := lr.datesOf(c)
		isMissing := slices.ContainsFunc(source, func(date int64) bool { return !slices.Contains(replica, date) })
		isCurrent := lr.source.currentContent(c.key) == c.content
		switch {
		case slices.Equal(source, replica):
		case lr.unaligned[c] && (len(replica) > 0 || !isCurrent), !lr.Deletions && !isMissing:
			hasOtherHistory[c.key] = true
		default:
			differences = append(differences,
				fmt.Sprintf("%v has the dates %v, and %v at the replica", c, source, replica))
		}
	}

	// The replica may keep the items of an emptied partition key once their tombstones are purged, which takes only a
	// minute here.
	keys := slices.Clone(ledgerKeys)
	if slices.ContainsFunc(lr.source.versions, func(v sourceVersion) bool { return isItem(v.key) }) {
		for _, key := range ledgerKeys {
			keys = append(keys, outside.ItemPrefix+key)
		}
	}
	for _, key := range keys {
		want, got := lr.source.currentContent(key), ""
		if all := lr.replica.History(key); len(all) > 0 {
			got = all[len(all)-1].Content
		}
		keepsDeleted := !lr.Deletions && !isItem(key) && (want == "" || lr.alignsVersions())
		if got != want && !keepsDeleted && !hasOtherHistory[key] {
			differences = append(differences, fmt.Sprintf("%s is %q, and %q at the replica", key, want, got))
		}
	}
	return differences
}

// protectReplicatedContents withdraws the ledger's allowances for the contents that both sides have under all names.
func (lr *ledgerRun) protectReplicatedContents() {
	for _, v := range lr.source.versions {
		exceptions := lr.source.filter(func(o sourceVersion) bool {
			c := namedContent{o.key, o.content}
			source, replica := lr.datesOf(c)
			isExact := len(source) == len(replica) && (!lr.unaligned[c] || !lr.alignsVersions())
			return o.content == v.content && (!isExact || lr.isExpiring(o))
		})
		if v.content != "" && len(exceptions) == 0 {
			lr.ledger.Protect(v.content)
		}
	}
}
