package mail

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"granary/core/api/k2v/client"
	s3client "granary/core/s3/client"
)

// A backup cannot read the mailboxes, so it does not know which messages they refer to. The functions in this file
// find the messages of which the bucket has only the object or only the summary. Source: DESIGN.md, "Backup and
// restore".

// findSuspectMessages returns the blobs that seem to lack their object or their summary, given the objects that the
// bucket has listed and the messages in the archive. They may also be being stored or garbage collected.
func (b *bucketClient) findSuspectMessages(ctx context.Context, objects map[string]int64, archived []string) (
	suspects []string, err error) {
	surplus, err := b.countSummaries(ctx)
	if err != nil {
		return nil, err
	}
	byPartition := map[string][]string{}
	for _, blob := range slices.Sorted(maps.Keys(objects)) {
		pk := summaryPartition(blob)
		byPartition[pk] = append(byPartition[pk], blob)
		surplus[pk]--
	}

	// Summaries are large, so only the partitions that have too many or too few are read.
	for _, pk := range slices.Sorted(maps.Keys(surplus)) {
		if surplus[pk] == 0 {
			continue
		}
		found, err := b.readBatch(ctx, client.Search{PK: pk})
		if err != nil {
			return nil, err
		}
		hasSummary := map[string]bool{}
		for _, item := range found[0] {
			hasSummary[item.SortKey] = true
			if _, ok := objects[item.SortKey]; !ok && isBlobName(item.SortKey) {
				suspects = append(suspects, item.SortKey)
			}
		}
		suspects = append(suspects, slices.DeleteFunc(byPartition[pk], func(blob string) bool {
			return hasSummary[blob]
		})...)
	}

	// The counts lag behind, and two faults can cancel out, so pruning must not depend on them.
	gone := slices.DeleteFunc(slices.Clone(archived), func(blob string) bool {
		_, ok := objects[blob]
		return ok || !isBlobName(blob)
	})
	remaining, err := b.selectWithSummary(ctx, gone...)
	return append(suspects, remaining...), err
}

// countSummaries returns the number of summaries in each partition, according to the K2V index.
func (b *bucketClient) countSummaries(ctx context.Context) (map[string]int64, error) {
	k2v := b.bulkK2V(requestTimeout)
	counts := map[string]int64{}
	for page := (client.IndexPage{More: true}); page.More; {
		var err error
		if page, err = k2v.ReadIndex(ctx, client.Search{Prefix: "summary/", Start: page.NextStart}); err != nil {
			return nil, err
		}
		for _, p := range page.Partitions {
			counts[p.PK] = p.Entries
		}
	}
	return counts, nil
}

// selectWithSummary returns the blobs that have a summary. Unlike readImmutable, it never returns a deleted one.
func (b *bucketClient) selectWithSummary(ctx context.Context, blobs ...string) (selected []string, err error) {
	for part := range slices.Chunk(blobs, requestConcurrency) {
		searches := make([]client.Search, len(part))
		for i, blob := range part {
			searches[i] = itemSearch(summaryPartition(blob), blob)
		}
		found, err := b.readBatch(ctx, searches...)
		if err != nil {
			return nil, err
		}
		for i, blob := range part {
			if firstLiveValue(found[i]...) != nil {
				selected = append(selected, blob)
			}
		}
	}
	return selected, nil
}

// messageState is the result of examining a suspect message.
type messageState int

const (
	messageSound     messageState = iota // whole, or gone altogether
	messageArriving                      // a recent object, whose summary may still be written
	messageNoObject                      // only the summary exists
	messageNoSummary                     // only the object exists
)

// examineMessage finds out which parts of a message exist. The object is stored before the summary and deleted after
// it, so the object of a sound message exists between any two reads that find the summary.
func (b *bucketClient) examineMessage(ctx context.Context, blob string) (messageState, error) {
	before, err := b.selectWithSummary(ctx, blob)
	if err != nil {
		return messageSound, err
	}
	h, _, err := b.s3.Head(ctx, rawPrefix+blob, "")
	if err != nil && !s3client.IsNotFound(err) {
		return messageSound, err
	}
	hasObject, hadSummary := err == nil, len(before) > 0
	after, err := b.selectWithSummary(ctx, blob)

	switch {
	case err != nil:
		return messageSound, err
	case len(after) != len(before): // the message is being stored or deleted
		return messageSound, nil
	case hasObject == hadSummary: // it is complete, or completely gone
		return messageSound, nil
	case hadSummary:
		return messageNoObject, nil
	}
	stored, _ := http.ParseTime(h.Get("Last-Modified")) // an object without a date counts as old
	if b.config.ConfirmedDate().Sub(stored) < clockSkewMax {
		return messageArriving, nil
	}
	return messageNoSummary, nil
}

// reportDamagedMessages examines the suspects, and reports the damaged ones in r. If the archive has such a message,
// that is its last copy, which is added to the snapshot f. Those that lack their summary are left to
// reportMissingSummaries.
func (b *bucketClient) reportDamagedMessages(ctx context.Context, suspects, archived []string, f *archiveFile,
	r *TransferResult) error {
	suspects = slices.Compact(slices.Sorted(slices.Values(suspects)))
	states := make([]messageState, len(suspects))
	err := b.transferEach(ctx, len(suspects), func(ctx context.Context, i int) (err error) {
		states[i], err = b.examineMessage(ctx, suspects[i])
		return err
	})
	if err != nil {
		return err
	}

	archived = slices.Sorted(slices.Values(archived))
	for i, blob := range suspects {
		outcome := "the backup has no copy"
		_, isArchived := slices.BinarySearch(archived, blob)
		if isArchived && states[i] != messageSound {
			f.messages, outcome = append(f.messages, blob), "the snapshot has an earlier copy"
		}

		switch states[i] {
		case messageArriving:
			r.Notes = append(r.Notes, fmt.Sprintf("the new message %s has no summary yet, and %s", blob, outcome))
		case messageNoObject:
			r.addProblem(fmt.Errorf("the message %s has no object, and %s: to accept its loss, run granary k2v "+
				"delete %s %s %[1]s", blob, outcome, b.name, summaryPartition(blob)))
		case messageNoSummary:
			if isArchived {
				f.withoutSummary = append(f.withoutSummary, blob)
			} else {
				r.Notes = append(r.Notes, fmt.Sprintf("the message %s has no summary, and %s: it is left from a "+
					"failed delivery, unless granary mail check finds mail missing", blob, outcome))
			}
		}
	}
	return nil
}

// reportMissingSummaries reports the archived messages of which the bucket has only the object. A loss looks like an
// interrupted deletion, whose remains stay until the user logs in. Each is therefore a problem once, and then a note.
func (b *bucketClient) reportMissingSummaries(ctx context.Context, archive Archive, blobs []string,
	r *TransferResult) error {
	folder := b.name + reportedFolder
	reported, err := archive.List(ctx, folder)
	slices.Sort(reported)
	for _, blob := range blobs {
		problem := fmt.Errorf("the message %s has no summary, and the snapshot has an earlier copy: run granary mail "+
			"check ADDRESS. If no mail is missing, a deletion was interrupted", blob)
		if _, ok := slices.BinarySearch(reported, blob); ok {
			r.Notes = append(r.Notes, problem.Error())
			continue
		}
		r.addProblem(problem)
		if err == nil {
			err = archive.Put(ctx, folder+"/"+blob, []byte(blob))
		}
	}

	for _, blob := range reported {
		if _, ok := slices.BinarySearch(blobs, blob); !ok && err == nil && isBlobName(blob) {
			err = archive.Delete(ctx, folder+"/"+blob)
		}
	}
	return err
}
