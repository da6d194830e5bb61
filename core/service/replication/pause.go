package replication

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"granary/core/lib/phrase"
	"granary/core/rt"
	"granary/core/store/bucket"
)

// errItemsRestored stops the replication of items, which would make the destination equal to an older backup.
var errItemsRestored = errors.New("the bucket was restored from a backup, and the destination may have newer K2V " +
	"items: copy those back, then set the destination again")

// withDepartedNodes returns a copy of a target that the losses so far do not pause. It includes the removed nodes,
// because other members may know one of them as lost.
func (w *Worker) withDepartedNodes(to bucket.ReplicationTarget) *bucket.ReplicationTarget {
	ids := phrase.FormatEach(slices.Concat(w.DepartedNodes()), rt.NodeID.Short)
	to.DepartedNodes = strings.Join(ids, " ")
	return &to
}

// suspendableClient sends requests to a target unless replication is paused, or the target was withdrawn. It checks
// every request, because a task that began before a loss of data may read the source after it, and a task that deletes
// many versions can outlast the setting that allowed it.
type suspendableClient struct {
	br *bucketReplicator
	to bucket.ReplicationTarget
}

// Do implements outbound.Client.
func (c suspendableClient) Do(r *http.Request) (*http.Response, error) {
	if err := c.checkRequest(r); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	return c.br.w.HTTP.Do(r)
}

// checkRequest returns the reason why a request must not be sent, or nil.
func (c suspendableClient) checkRequest(r *http.Request) error {
	if err := c.br.w.CheckResumed(r.Context(), c.to); err != nil {
		return err
	}

	// The cleanup after the end of replication needs these requests, and they destroy no object.
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	abortsUpload := r.Method == http.MethodDelete && r.URL.Query().Has("uploadId")
	if isRead || abortsUpload {
		return nil
	}

	b, err := c.br.w.Buckets.ByName(r.Context(), c.br.name)
	if err != nil {
		return err
	}
	if b.ID != c.br.id || isWithdrawn(c.to, b.Replication) {
		return errTargetChanged
	}
	return nil
}

// isWithdrawn reports whether an earlier target allows writes that the current one, which may be nil, does not.
func isWithdrawn(earlier bucket.ReplicationTarget, current *bucket.ReplicationTarget) bool {
	if current == nil || current.String() != earlier.String() {
		return true
	}
	return earlier.SendsDeletions() && !current.SendsDeletions()
}
