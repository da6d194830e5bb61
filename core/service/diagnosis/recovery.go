package diagnosis

import (
	"fmt"

	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/bucket"
)

// recoveryWarnings returns a warning for each bucket whose interrupted change this node has ended.
func recoveryWarnings(recoveries []bucket.Recovery) (list health.Warnings) {
	for _, r := range recoveries {
		var fact string
		switch r.Outcome {
		case bucket.SuspensionWithdrawn:
			fact = "a failed request to suspend its versioning was withdrawn, so versioning stays Enabled " +
				"(if version 0.1 or 0.2 handled that request, overwritten objects may have been discarded since)"
		case bucket.ObjectLockCompleted:
			fact = "an interrupted request to enable object lock was completed, without a default retention"
		default:
			fact = "an interrupted change of its versioning was completed, so it is now " + r.Versioning.String()
		}
		list.Add(health.Warning{
			Kind:    warning.BucketChangeInterrupted,
			Subject: r.Bucket,
			Title:   fmt.Sprintf("a change to bucket %s was interrupted", r.Bucket),
			Cause:   health.Sentence(fact),
			Remedy: fmt.Sprintf("To clear this warning, set the intended state with `granary bucket versioning "+
				"%s --enable`, or with --suspend.", r.Bucket),
		})
	}
	return list
}
